//! The front door: the only way to a handler, for a socket, another node and the dashboard alike.
//!
//! A route is closed to a caller with a scope, unless it is marked `Scoped`. Its handler must then keep
//! to the scope. `tests/suites/access/walk.rs` fails for a route that it has no rule for.

use crate::answer::{Answer, Answered};
use crate::app::{App, Handle, Handler, Row};
use crate::bounds::SHORT_TIMEOUT;
use crate::forward::{self, Relayed};
use crate::request::asked::Asked;
use crate::request::body::Chunks;
use crate::request::{
    self, Request, Via, accept, body, browser, credentials, deadline, head, ignored, upload,
};
use crate::router::{Body, Class, Gives, Mark, Route};
use crate::trace_context::{TraceContext, TraceId};
use actix_http::RequestHead;
use bytes::Bytes;
use futures_util::FutureExt as _;
use leasehold_access::{Caller, Channel, Denied, Permission};
use leasehold_convert::ApiError;
use leasehold_node::{Call, Failure};
use leasehold_wire::api::{AuthMode, Code};
use std::panic::AssertUnwindSafe;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// Room for a long JWT.
const SIGN_IN_BYTES_MAX: usize = 16 << 10;

/// Far shorter than the reload of a CA or a key, and longer than an ordinary body takes.
const SLOW_BODY: Duration = Duration::from_millis(50);

/// A request whose route is known, before any check.
pub(crate) struct Arrival<'a> {
    pub(crate) origin: Origin<'a>,
    pub(crate) row: &'static Row,
    pub(crate) head: &'a RequestHead,
    pub(crate) segments: &'a [String],
    pub(crate) trace: TraceContext,
    /// Where the handler leaves the request's names.
    pub(crate) asked: &'a OnceLock<Asked>,
}

#[derive(Clone, Copy)]
pub(crate) enum Origin<'a> {
    /// A client's connection. A surplus one is beyond `connections_max`.
    Socket { received: Instant, surplus: bool, channel: &'a Channel, is_ops_port: bool },
    /// A call that a page makes for this caller, or that the peer port makes for a node that joins.
    Dashboard(&'a Caller),
    /// Another node, which has checked head and body by its own limits, and vouches for the caller.
    Peer { caller: &'a Caller, call: Call, body: &'a Bytes },
}

impl Origin<'_> {
    pub(crate) fn via(self, app: &App) -> Via {
        let is_tls = match self {
            Self::Socket { channel, .. } => channel.is_tls(),
            Self::Dashboard(_) | Self::Peer { .. } => app.settings.access.tls.is_some(),
        };
        Via { forwarded: matches!(self, Self::Peer { .. }), is_tls }
    }
}

/// Takes a request to its handler, here or on the leader. `complete` sees it once its body is there,
/// and says whether its client still is.
#[expect(clippy::disallowed_methods, reason = "this is the door")]
pub(crate) async fn enter<'a, Page: Future<Output = Answered>>(
    app: &App,
    Arrival { origin, row, head, segments, trace, asked }: Arrival<'a>,
    chunks: &mut impl Chunks,
    complete: impl FnOnce(&Request<'a>) -> bool,
    render: impl FnOnce(&Request<'a>) -> Page,
) -> Answered {
    let (route, forwarded) = (&row.route, matches!(origin, Origin::Peer { .. }));
    let needs_leader = request::needs_leader(route, head);

    let call = check_head(app, origin, route, head)?;
    let surplus = matches!(origin, Origin::Socket { surplus: true, .. });
    let _surplus = if surplus { app.bounds.on_surplus(route)? } else { None };
    app.bounds.on_head(route, forwarded)?;
    let catalog_version = app.node.catalog_version();
    let mut caller = authenticate(app, origin, route, head)?;
    if forwarded && needs_leader && !app.forwarder.leads() {
        // A request takes one hop at most.
        return Err(Failure::NoLeader.into());
    }
    let body = read_body(app, origin, &caller, route, head, chunks).await?;
    if caller.credential().is_some()
        && (app.node.catalog_version() != catalog_version || call.received.elapsed() > SLOW_BODY)
    {
        // The caller may have lost its rights while the body arrived.
        caller = authenticate(app, origin, route, head)?;
    }
    let via = origin.via(app);
    let request = &Request::new(route, head, segments, body, caller, call, trace, via, asked);
    if !complete(request) && request.class() == Class::Acquire {
        // The connection drops this future. A grant would reach nobody.
        return std::future::pending().await;
    }
    if surplus && request.class() == Class::Acquire {
        return Err(app.bounds.refuse_surplus());
    }
    let _portion = match origin {
        Origin::Socket { .. } => app.teams.on_request(request)?,
        _ => None,
    };
    let _acquiring = match origin {
        Origin::Socket { .. } => app.room.admit(request)?,
        _ => None,
    };
    let in_flight = app.bounds.on_body(route, head.uri.path(), needs_leader, forwarded);
    let _in_flight = deadline::enforce(request, pin!(in_flight)).await?;
    let handled = async {
        match row.handler {
            Handler::Api(handler) => {
                let answer = tokio::select! {
                    biased;
                    answer = handle(app, handler, request, needs_leader && !forwarded) => answer?,
                    why = anchor_withdrawn(app, request) => return Err(why.into()),
                };
                Ok(end_with_credential(app, request, answer))
            }
            Handler::Page => render(request).await,
        }
    };
    // A handler owns its state, so a panic leaves nothing shared half changed.
    AssertUnwindSafe(handled).catch_unwind().await.unwrap_or_else(|panic| {
        app.metrics.panics.inc();
        Err(ApiError::panicked(&*panic))
    })
}

/// Ends a wait at the client's own node, since the leader has not seen its certificate or JWT.
async fn anchor_withdrawn(app: &App, request: &Request<'_>) -> Denied {
    if request.route.class == Class::Acquire && request.caller.has_anchor() {
        return Box::pin(app.access.anchor_withdrawn(&request.caller)).await;
    }
    std::future::pending().await
}

fn end_with_credential(app: &App, request: &Request<'_>, answer: Answer) -> Answer {
    if request.route.gives != Gives::Events {
        return answer;
    }
    let before = Arc::clone(&request.caller.identity);
    let permit = move |now: &Caller| now.has_rights_of(&before);
    answer.until(Arc::clone(&app.access).ended(request.caller.clone(), permit))
}

/// Runs the handler within the client's deadline, or leaves the request to the leader.
async fn handle(
    app: &App,
    handler: &(dyn for<'a> Handle<'a> + Sync),
    request: &Request<'_>,
    may_forward: bool,
) -> Answered {
    let mut may_have_run = false;
    if may_forward && !app.forwarder.leads() {
        // Boxed, because its size would be copied with every request.
        match Box::pin(forward::to_leader(&*app.forwarder, &app.metrics, &app.bounds, request))
            .await?
        {
            Relayed::Answered(answer) => return Ok(answer),
            Relayed::Here { may_have_run: earlier } => may_have_run = earlier,
        }
    }
    let answered = deadline::enforce(request, pin!(handler.handle(app, request))).await;
    answered.map_err(|error| {
        if may_have_run { forward::keep_outcome_unknown(request, error) } else { error }
    })
}

/// The `render` of an origin that is not a browser.
pub(crate) fn no_pages(_: &Request<'_>) -> std::future::Ready<Answered> {
    std::future::ready(Err(ApiError::not_found()))
}

/// Checks all that needs only the head, and reads the client's deadline.
fn check_head(
    app: &App,
    origin: Origin<'_>,
    route: &Route,
    head: &RequestHead,
) -> Result<Call, ApiError> {
    let received = match origin {
        Origin::Socket { received, .. } => received,
        Origin::Dashboard(_) => Instant::now(),
        Origin::Peer { call, .. } => return Ok(call),
    };
    head::check_size(head, app.settings.head_max)?;
    // Probes and scrapers reach a node by any name, and learn nothing about locks.
    if !route.is_ops() {
        // A page under a rebound name has no credential.
        if app.access.mode() != AuthMode::Required {
            browser::check_host(&head.method, &head.headers, &app.settings.hosts)?;
        }
        ignored::check_query(route, head::query(head))?;
        browser::check_origin(&head.method, &head.headers)?;
        accept::check(&head.headers, route.gives)?;
    }
    Ok(request::call(&head.headers, received)?)
}

/// The caller, if its role and scope permit the route. The leader checks that again for a forwarded
/// request, because the two nodes may run different versions.
fn authenticate(
    app: &App,
    origin: Origin<'_>,
    route: &Route,
    head: &RequestHead,
) -> Result<Caller, ApiError> {
    let access = &app.access;
    // These are needed most when the node is cut off. A page shows only what its calls may read.
    let may_be_stale =
        route.is_ops() || route.is(Mark::Diagnosis) || route.permission == Permission::None;
    let valid = |found: Result<Caller, Denied>, source| {
        let found = found.and_then(|it| access.check_valid(&it, may_be_stale).map(|()| it));
        found.unwrap_or_else(Caller::stranger).at(source)
    };
    let caller = match origin {
        // Probes have no credential, and whoever reaches the port for metrics may read them.
        Origin::Socket { is_ops_port, .. } if is_ops_port || route.is_probe() => {
            access.anonymous.clone()
        }
        Origin::Socket { channel, .. } => {
            let is_page = route.path.starts_with("/ui");
            let browser = is_page.then(|| credentials::browser(&head.headers));
            let found =
                access.identify(credentials::bearer(&head.headers), browser.as_ref(), channel);
            let caller =
                valid(found, request::source::of_head(head, &app.settings.trusted_proxies));
            // The page that names the mistake needs its styles.
            if head.uri.path() != "/ui/style.css" {
                access
                    .check_channel(channel, &caller, || credentials::user_agent(&head.headers))?;
            }
            caller
        }
        // The page that signs in passes on what was typed.
        Origin::Dashboard(caller) => match credentials::bearer(&head.headers) {
            Some(typed) => valid(access.by_bearer(typed), caller.source),
            None => valid(Ok(caller.clone()), caller.source),
        },
        Origin::Peer { caller, .. } => valid(Ok(caller.clone()), caller.source),
    };
    caller.may(route.permission)?;
    let keeps_to_scope = route.permission == Permission::None || route.is(Mark::Scoped);
    caller.within(&caller.scope, keeps_to_scope || caller.scope.is_whole(), || {
        "all resources".to_owned()
    })?;
    Ok(caller)
}

/// The whole body, within the route's limits of size and time.
async fn read_body(
    App { settings, bounds, .. }: &App,
    origin: Origin<'_>,
    caller: &Caller,
    route: &Route,
    RequestHead { headers, .. }: &RequestHead,
    chunks: &mut impl Chunks,
) -> Result<Bytes, ApiError> {
    let size_max = match (origin, route.body) {
        (_, Body::None) => return Ok(Bytes::new()),
        (Origin::Peer { body, .. }, Body::Wasm) => {
            return Ok(bounds.uploads.take()?.hold(body.clone()));
        }
        (Origin::Peer { body, .. }, _) => return Ok(body.clone()),
        // A stranger can only sign in.
        (_, Body::Form) if caller.may(Permission::Read).is_err() => {
            return body::read(headers, chunks, SIGN_IN_BYTES_MAX, settings.body_timeout).await;
        }
        (_, Body::Wasm | Body::Form | Body::FormWithWasm) => {
            return Box::pin(upload::read(settings, bounds, route.body, headers, chunks)).await;
        }
        (_, Body::Single(_)) => settings.body_max,
        (_, Body::Bulk(_)) => settings.bulk_body_max,
    };
    if let Err(error) = body::check_type(headers) {
        body::discard(chunks, headers, size_max).await;
        return Err(error);
    }
    let timeout = match origin {
        Origin::Socket { surplus: true, .. } => settings.body_timeout.min(SHORT_TIMEOUT),
        _ => settings.body_timeout,
    };
    body::read(headers, chunks, size_max, timeout).await
}

/// Logs an error and renders it. The request was complete at `since`.
pub(crate) fn refusal(
    app: &App,
    mut error: ApiError,
    trace: TraceId,
    method: &str,
    path: &str,
    since: Instant,
) -> Answer {
    log_refusal(app, &mut error, trace, method, path, since);
    // Never name this node: it has just failed to act as the leader.
    let needs_leader = matches!(error.problem.code, Code::NoLeader | Code::OutcomeUnknown);
    let leader = needs_leader.then(|| app.forwarder.other_leader());
    Answer::of_error(error, trace).led_by(leader.flatten())
}

/// Logs an error, and times it if it sheds its request at once.
pub(crate) fn log_refusal(
    app: &App,
    error: &mut ApiError,
    trace: TraceId,
    method: &str,
    path: &str,
    since: Instant,
) {
    let path = || crate::request_log::without_lease_id(path);
    if let Some(cause) = error.internal.take() {
        tracing::error!(%trace, method, path = path(), cause, "request failed");
    }
    let status = error.problem.status;
    let code = error.problem.code;
    // Refusals are routine, so they have their own target, which is off by default.
    tracing::info!(
        target: "leasehold_http::refused",
        %trace, method, path = path(), status, ?code, "request refused"
    );
    let is_shed = matches!(code, Code::Shed | Code::Overloaded) && !error.problem.is_not_yet();
    if is_shed && !error.was_queued {
        app.metrics.refusal_seconds.observe(since.elapsed().as_secs_f64());
    }
}

#[cfg(test)]
mod tests;
