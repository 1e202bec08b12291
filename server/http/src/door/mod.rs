//! The *door*: the checks that every request passes on its way to a handler.
//!
//! A request can come from a client's socket, from another node that forwards it, or from a page of
//! the dashboard. All three call [`enter`], and nothing else creates a [`Request`] for a handler,
//! so no origin can skip a check. The steps are:
//!
//! 1. Check the head (the request line and the headers), and whether the node can serve the route
//!    now.
//! 2. Authenticate the caller, and check its role and scope. This precedes the body, so that an
//!    unknown caller cannot make the node read a large one.
//! 3. Read the body, within limits of size and time.
//! 4. Count the request against its team's quota and the node's limits.
//! 5. Run the handler within the client's deadline, or forward the request to the leader.
//!
//! A caller's *scope* is the set of resources that its credential is limited to, and a *team* is
//! all callers with the same scope. A caller with a scope is refused on every route that needs a
//! permission and is not marked `Scoped`. The handler of a `Scoped` route must enforce the scope
//! itself. `tests/suites/access/walk.rs` tests that, and fails for a route that it has no rule for.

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

/// The maximum size of a form from a caller that is not signed in. It has room for a long JWT.
const SIGN_IN_BYTES_MAX: usize = 16 << 10;

/// If a body takes longer than this to arrive, the caller is authenticated again, because the CA or
/// key that proved it may have been withdrawn meanwhile. The time is far shorter than the interval
/// at which those are reloaded, and longer than an ordinary body takes.
const SLOW_BODY: Duration = Duration::from_millis(50);

/// A request whose route is known, before any check.
pub(crate) struct Arrival<'a> {
    pub(crate) origin: Origin<'a>,
    pub(crate) row: &'static Row,
    pub(crate) head: &'a RequestHead,
    /// The variable segments of the path, such as `{id}`.
    pub(crate) segments: &'a [String],
    pub(crate) trace: TraceContext,
    /// Where the handler stores the resources and client ids that the request names, so that the
    /// origin can record them with a refusal.
    pub(crate) asked: &'a OnceLock<Asked>,
}

/// Where a request comes from.
#[derive(Clone, Copy)]
pub(crate) enum Origin<'a> {
    /// A client's connection. It is `surplus` if it is beyond `connections_max`. `is_ops_port` says
    /// that it came to the separate address for probes and metrics.
    Socket { received: Instant, surplus: bool, channel: &'a Channel, is_ops_port: bool },
    /// A call that a page of the dashboard makes for this caller. The request of a node that joins
    /// the cluster through the peer port comes this way too.
    Dashboard(&'a Caller),
    /// Another node, which has already checked the head and the body against its own limits, and
    /// has authenticated the caller.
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

/// Checks a request, and has it served by its handler, on this node or on the leader.
///
/// `chunks` is the body. `complete` is called once the body has arrived, and returns whether the
/// client is still connected. `render` serves the routes that are pages of the dashboard.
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
    // The catalog stores the credentials. If its version changes, one may have been revoked.
    let catalog_version = app.node.catalog_version();
    let mut caller = authenticate(app, origin, route, head)?;
    if forwarded && needs_leader && !app.forwarder.leads() {
        // A request is never forwarded twice, so it cannot circle between nodes that disagree about
        // the leader.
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
        // The client has hung up, so a grant would reach nobody and block the lock until it
        // expires. The connection is about to drop this future.
        return std::future::pending().await;
    }
    if surplus && request.class() == Class::Acquire {
        // A batch has passed `on_surplus` as a possible renewal or release, but its body has an
        // acquire.
        return Err(app.bounds.refuse_surplus());
    }
    // These guards count the request until it ends: against its team's quota, and, for an acquire,
    // against the room for waiters. A request that another node has forwarded is counted only
    // there.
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
    // A panic fails only this request. That is safe because a handler owns its state, so the panic
    // leaves no shared data half changed.
    AssertUnwindSafe(handled).catch_unwind().await.unwrap_or_else(|panic| {
        app.metrics.panics.inc();
        Err(ApiError::panicked(&*panic))
    })
}

/// Completes if the request is an acquire, and this node stops trusting the *anchor* of its caller:
/// the CA of its certificate, or the key of its JWT. That ends the caller's wait for a lock. It
/// must be checked on the client's own node, because the leader never sees the certificate or the
/// JWT.
async fn anchor_withdrawn(app: &App, request: &Request<'_>) -> Denied {
    if request.route.class == Class::Acquire && request.caller.has_anchor() {
        return Box::pin(app.access.anchor_withdrawn(&request.caller)).await;
    }
    std::future::pending().await
}

/// Makes an event stream end when its caller's credential ends, or gets another role or scope. The
/// stream would otherwise go on with the rights that it was opened with.
fn end_with_credential(app: &App, request: &Request<'_>, answer: Answer) -> Answer {
    if request.route.gives != Gives::Events {
        return answer;
    }
    let before = Arc::clone(&request.caller.identity);
    let permit = move |now: &Caller| now.has_rights_of(&before);
    answer.until(Arc::clone(&app.access).ended(request.caller.clone(), permit))
}

/// Runs the handler within the client's deadline. With `may_forward`, a node that is not the leader
/// forwards the request instead.
async fn handle(
    app: &App,
    handler: &(dyn for<'a> Handle<'a> + Sync),
    request: &Request<'_>,
    may_forward: bool,
) -> Answered {
    let mut may_have_run = false;
    if may_forward && !app.forwarder.leads() {
        // Boxed, because this large future would otherwise enlarge the future of every request.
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

/// The `render` argument of [`enter`] for an origin that serves no pages.
pub(crate) fn no_pages(_: &Request<'_>) -> std::future::Ready<Answered> {
    std::future::ready(Err(ApiError::not_found()))
}

/// Makes the checks that need only the head. Returns the request's time of receipt and its
/// deadline.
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
    // Probes and scrapers are exempt: they reach a node under any host name, and learn nothing
    // about locks.
    if !route.is_ops() {
        // The host check prevents DNS rebinding. It is not needed if credentials are required,
        // because a page that an attacker serves under its own name has none.
        if app.access.mode() != AuthMode::Required {
            browser::check_host(&head.method, &head.headers, &app.settings.hosts)?;
        }
        ignored::check_query(route, head::query(head))?;
        browser::check_origin(&head.method, &head.headers)?;
        accept::check(&head.headers, route.gives)?;
    }
    Ok(request::call(&head.headers, received)?)
}

/// Identifies the caller, and checks that its role and scope permit the route. The leader repeats
/// that check for a forwarded request, because the two nodes may run different releases.
///
/// A caller that cannot be identified becomes a *stranger*, who may use only the routes that need
/// no permission.
fn authenticate(
    app: &App,
    origin: Origin<'_>,
    route: &Route,
    head: &RequestHead,
) -> Result<Caller, ApiError> {
    let access = &app.access;
    // These routes accept the last known credentials even if the node is cut off from the cluster,
    // because that is when operators need them most. For a page this is safe, because each of its
    // calls of the API is checked by itself.
    let may_be_stale =
        route.is_ops() || route.is(Mark::Diagnosis) || route.permission == Permission::None;
    let valid = |found: Result<Caller, Denied>, source| {
        let found = found.and_then(|it| access.check_valid(&it, may_be_stale).map(|()| it));
        found.unwrap_or_else(Caller::stranger).at(source)
    };
    let caller = match origin {
        // Probes have no credential, and whoever can reach the separate port for metrics may read
        // them.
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
            // A browser that is refused for not using TLS gets a page that says so, and that page
            // needs its style sheet.
            if head.uri.path() != "/ui/style.css" {
                access
                    .check_channel(channel, &caller, || credentials::user_agent(&head.headers))?;
            }
            caller
        }
        // The sign-in page passes on the credential that the user typed, as a bearer token.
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
        // A caller that is not signed in can only submit the sign-in form, so it gets a lower
        // limit.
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

/// Logs an error, and renders it as a response. `since` is when the whole request had arrived.
pub(crate) fn refusal(
    app: &App,
    mut error: ApiError,
    trace: TraceId,
    method: &str,
    path: &str,
    since: Instant,
) -> Answer {
    log_refusal(app, &mut error, trace, method, path, since);
    // These errors name the leader, so that the client can go there. They never name this node,
    // which has just failed to act as the leader.
    let needs_leader = matches!(error.problem.code, Code::NoLeader | Code::OutcomeUnknown);
    let leader = needs_leader.then(|| app.forwarder.other_leader());
    Answer::of_error(error, trace).led_by(leader.flatten())
}

/// Logs an error. If the request was refused for overload without having been queued, the time from
/// `since` until now is also recorded in a histogram.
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
