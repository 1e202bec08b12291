//! Serves requests that other nodes have forwarded, with the same table and handlers.
//!
//! The peer is trusted about the caller. The permission is checked again, because the two nodes may
//! run different versions. A request is never forwarded twice.

use crate::answer::{self, Answered};
use crate::app::App;
use crate::dispatch::{self, LogContext};
use crate::failure::Fault;
use crate::forward;
use crate::request::Request;
use crate::request::accept::Gives;
use crate::request::caller::{Caller, Role};
use crate::request::head::{Head, TRACE_PARENT, TRACE_STATE};
use crate::request::trace::{TraceContext, TraceId};
use crate::routes::{Body, Paths, Serves};
use crate::span::{Arrival, Span};
use actix_web::http::header::{HeaderName, HeaderValue};
use actix_web::http::{Method, Uri};
use futures_util::future::BoxFuture;
use leasehold_core::Principal;
use leasehold_node::{AnswerForwarded, Call, Failure, Forwarded, ForwardedAnswer};
use std::sync::{Arc, Weak};
use std::time::Instant;

/// The node's callback for forwarded requests.
pub(crate) fn answer_forwarded(app: &Arc<App>) -> Arc<dyn AnswerForwarded> {
    let paths = Arc::new(Paths::new(Serves::OnlyApi, &app.metrics));
    Arc::new(Inbound { app: Arc::downgrade(app), paths })
}

struct Inbound {
    /// Weak, because the application owns the node, which owns this.
    app: Weak<App>,
    paths: Arc<Paths>,
}

impl AnswerForwarded for Inbound {
    fn answer(&self, forwarded: Forwarded) -> BoxFuture<'static, ForwardedAnswer> {
        let (app, paths) = (self.app.upgrade(), Arc::clone(&self.paths));
        Box::pin(async move {
            match app {
                Some(app) => answer(&app, &paths, &forwarded).await,
                None => {
                    let parent = arrival(&forwarded).traceparent.and_then(TraceContext::parse);
                    let trace = parent.map_or_else(TraceId::random, |parent| parent.trace);
                    answer::whole(Fault::from(Failure::ShuttingDown).respond(trace))
                }
            }
        })
    }

    fn failed(&self, failure: Failure) -> ForwardedAnswer {
        answer::whole(Fault::from(failure).respond(TraceId::random()))
    }
}

async fn answer(app: &Arc<App>, paths: &Paths, forwarded: &Forwarded) -> ForwardedAnswer {
    app.metrics.forwarded_in.inc();
    let arrival @ Arrival { method, path, .. } = arrival(forwarded);
    let mut span = Span::begin(app, Instant::now(), &arrival);
    let answered = serve(app, paths, forwarded, &mut span).await;
    let problem = answered.as_ref().err().map(|fault| fault.problem.code);
    let context = LogContext { trace: span.context.trace, method, path };
    let response = match answered {
        Ok(answer) => answer.respond(),
        Err(fault) => dispatch::respond_with_fault(app, fault, &context),
    };
    span.end(&response, problem);
    answer::whole(response)
}

fn arrival(forwarded: &Forwarded) -> Arrival<'_> {
    let values = |wanted: HeaderName| {
        let named = forwarded.headers.iter().filter(move |(name, _)| *name == wanted.as_str());
        named.map(|(_, value)| value.as_slice())
    };
    Arrival {
        method: &forwarded.method,
        path: forwarded.target.split('?').next().unwrap_or_default(),
        traceparent: values(TRACE_PARENT).next(),
        tracestate: values(TRACE_STATE).collect(),
        route: None,
        source: forwarded.source.map(|source| source.ip()),
        forwarded: true,
    }
}

async fn serve(
    app: &Arc<App>,
    paths: &Paths,
    forwarded: &Forwarded,
    span: &mut Span<'_>,
) -> Answered {
    let head = head(forwarded)?;
    let (route, segments) = paths.find(&head.method, &head.uri)?;
    let head = Head { segments, ..head };
    let caller = caller(forwarded)?;
    // The client's own node is ready, so `no_leader` fits better than `not_ready`.
    if app.node.waits_for().is_some() {
        return Err(Failure::NoLeader.into());
    }
    dispatch::authorize(app, route, &caller)?;
    if route.gives == Gives::Events {
        // An endless stream cannot be forwarded. Every node serves watches itself.
        return Err(Fault::not_found());
    }
    if forward::needs_leader(route, &head) && !app.forwarder.leads() {
        return Err(Failure::NoLeader.into());
    }
    let (mut body, call) = (forwarded.body.clone(), call(forwarded));
    if matches!(route.body, Body::Wasm) {
        body = app.uploads.take()?.fill(body);
    }
    let request = Request { app: Arc::clone(app), route, head, body, caller, call };
    span.describe(&request);
    dispatch::handle(app, request).await
}

fn head(forwarded: &Forwarded) -> Result<Head, Fault> {
    let headers = forwarded.headers.iter().map(|(name, value)| {
        let name = HeaderName::from_bytes(name.as_bytes()).ok()?;
        Some((name, HeaderValue::from_bytes(value).ok()?))
    });
    Ok(Head {
        method: Method::from_bytes(forwarded.method.as_bytes()).map_err(|_| garbled("method"))?,
        uri: Uri::try_from(&*forwarded.target).map_err(|_| garbled("target"))?,
        segments: Vec::new(),
        // Only a backup reads this, and backups are not forwarded.
        has_user_agent: true,
        headers: headers.collect::<Option<_>>().ok_or_else(|| garbled("headers"))?,
    })
}

fn caller(forwarded: &Forwarded) -> Result<Caller, Fault> {
    let principal = Principal::parse(&forwarded.principal).map_err(|_| garbled("principal"))?;
    let role = Role::parse(&forwarded.role).ok_or_else(|| garbled("role"))?;
    Ok(Caller { principal, role, source: forwarded.source })
}

/// A peer forwards only what it has parsed, so this is a bug in one of the two nodes.
fn garbled(what: &str) -> Fault {
    Fault::internal(format!("the {what} of a request from another node cannot be read"))
}

/// Ignores the transit time between the nodes. That is safe: the client's validity ends slightly
/// earlier, and its deadline slightly later.
fn call(forwarded: &Forwarded) -> Call {
    let now = Instant::now();
    Call {
        received: now.checked_sub(forwarded.elapsed).unwrap_or(now),
        deadline: forwarded.remaining.and_then(|remaining| now.checked_add(remaining)),
    }
}

#[cfg(test)]
mod tests;
