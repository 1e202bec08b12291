//! Serves the requests that other nodes send through the peer port: the requests of their clients,
//! which they forward to the leader, and a new node's request to join the cluster.
//!
//! The other node has already authenticated the client, and sends its principal and role. This
//! module rebuilds the request, and passes it to the *door*, which makes the same checks of
//! permissions and limits for every request and then runs the handler.

use super::dashboard::Visitor;
use crate::answer::Answer;
use crate::app::App;
use crate::door::{self, Arrival, Origin};
use crate::request::{Request, head};
use crate::router::Serves;
use crate::trace_context::{TraceContext, TraceId};
use actix_http::RequestHead;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::stream;
use leasehold_access::Caller;
use leasehold_convert::ApiError;
use leasehold_node::{AnswerForwarded, Call, Failure, Forwarded, ForwardedAnswer};
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Instant;

/// The callback that the node calls for such requests. The reference is weak, because the `App`
/// owns the node, which owns this callback, and a cycle would never be freed.
pub(crate) struct Peers(pub(crate) Weak<App>);

impl AnswerForwarded for Peers {
    fn answer(&self, forwarded: Forwarded) -> BoxFuture<'static, ForwardedAnswer> {
        match self.0.upgrade() {
            Some(app) => Box::pin(answer(app, forwarded)),
            None => Box::pin(std::future::ready(self.failed(Failure::ShuttingDown))),
        }
    }

    /// Serves a node's request to join as a call of `POST /v1/cluster/add` by the service itself.
    /// That node has proved that it knows the cluster key.
    fn join(&self, from: SocketAddr, body: Bytes) -> BoxFuture<'static, Bytes> {
        let app = self.0.upgrade();
        Box::pin(async move {
            let Some(app) = app else { return Bytes::new() };
            let caller = Caller::service().at(Some(from));
            let (method, path) = ("POST".to_owned(), "/v1/cluster/add".to_owned());
            let request = leasehold_web::Request { method, path, body, ..Default::default() };
            let answered =
                Visitor::new(&app, caller, TraceContext::root(0.0)).enter(&request).await;
            answered.unwrap_or_else(|error| Answer::of_error(error, TraceId::random())).into_whole()
        })
    }

    fn failed(&self, failure: Failure) -> ForwardedAnswer {
        Answer::of_error(failure.into(), TraceId::random()).into()
    }
}

async fn answer(app: Arc<App>, forwarded: Forwarded) -> ForwardedAnswer {
    app.metrics.forwarded_in.inc();
    let Forwarded { method, target, body, elapsed, remaining, .. } = &forwarded;
    let (now, path) = (Instant::now(), target.split('?').next().unwrap_or_default());
    let refuse = |error, trace| door::refusal(&app, error, trace, method, path, now);
    let Some((head, caller)) = read(&app, &forwarded) else {
        // A peer forwards only what it has parsed, so this is a bug in one of the two nodes.
        let error =
            ApiError::internal("a request that another node forwarded cannot be parsed".to_owned());
        return refuse(error, TraceId::random()).into();
    };
    // This ignores the transit time between the nodes, so both the receipt and the deadline are
    // taken to be slightly later than they are. That is safe: by the client's own count, a grant
    // still ends before it does by the leader's.
    let received = now.checked_sub(*elapsed).unwrap_or(now);
    let call = Call::new(received, remaining.and_then(|remaining| now.checked_add(remaining)));
    // Followers learn of a new leader a moment before that leader is ready to serve, so wait for it
    // instead of refusing their requests.
    crate::forward::await_election(&*app.forwarder, call).await;
    let found = app.find(Serves::Calls, &head);
    let row = found.index.map(|index| &app.routes[index]);
    let route = row.as_ref().ok().map(|row| &row.route);
    let origin = Origin::Peer { caller: &caller, call, body };
    let mut span = app.spans.begin(now, &head, route, origin.via(&app));
    let trace = span.context;
    let answered = match row {
        Ok(row) => {
            let asked = &OnceLock::new();
            let arrival =
                Arrival { origin, row, head: &head, segments: &found.segments, trace, asked };
            let chunks = &mut stream::empty();
            let complete = |request: &Request<'_>| {
                span.describe(request);
                true
            };
            door::enter(&app, arrival, chunks, complete, door::no_pages).await
        }
        Err(error) => Err(error),
    };
    let problem = answered.as_ref().err().map(|error| error.problem.code);
    let answer = answered.unwrap_or_else(|error| refuse(error, trace.trace));
    span.end(&answer, problem);
    answer.into()
}

/// Rebuilds the head and the caller of a forwarded request. `None` if either cannot be parsed.
fn read(app: &App, forwarded: &Forwarded) -> Option<(RequestHead, Caller)> {
    let Forwarded { method, target, headers, principal, role, source, .. } = forwarded;
    let mut head = head::of_call(method, target, headers).ok()?;
    head.peer_addr = *source;
    let caller = app.access.of_peer(principal, role)?.unwrap_or_else(Caller::stranger);
    Some((head, caller.at(*source)))
}

#[cfg(test)]
mod tests;
