//! The steps that all requests share: checks, body, forwarding or handler, metrics.

use crate::answer::{self, Answer, Answered};
use crate::app::App;
use crate::connection::outgoing::{Charge, Outgoing};
use crate::connection::progress::Progress;
use crate::dashboard;
use crate::failure::Fault;
use crate::forward::{self, Relayed};
use crate::overload;
use crate::request::caller::Caller;
use crate::request::head::{Head, TRACE_PARENT, TRACE_STATE};
use crate::request::trace::{TraceContext, TraceId};
use crate::request::{self, Request, accept, body, browser, deadline, ignored, upload};
use crate::routes::{Body, Draining, Effect, Paths, Route};
use crate::span::{Arrival, Span};
use crate::telemetry::Cause;
use actix_web::dev::{Payload, ServiceRequest, ServiceResponse};
use actix_web::http::header::{HeaderMap, HeaderName, HeaderValue};
use actix_web::http::{ConnectionType, Version, header};
use actix_web::{HttpRequest, HttpResponse};
use bytes::Bytes;
use futures_util::FutureExt as _;
use leasehold_node::{Call, Failure, ForwardedAnswer};
use leasehold_wire::Code;
use std::any::Any;
use std::panic::AssertUnwindSafe;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

/// An answer, and the node that made it.
pub(crate) enum Served {
    Own(Answer),
    Relayed { leader: u64, answer: ForwardedAnswer },
    Page(leasehold_web::Response),
}

impl Served {
    pub(crate) fn respond(self) -> HttpResponse {
        match self {
            Self::Own(answer) => answer.respond(),
            Self::Relayed { leader, answer } => {
                let mut response = answer::from_leader(answer);
                answer::name_leader(&mut response, leader);
                response
            }
            Self::Page(page) => dashboard::respond(page),
        }
    }
}

/// Answers one request.
pub(crate) async fn dispatch(
    app: Arc<App>,
    paths: Arc<Paths>,
    request: ServiceRequest,
) -> actix_web::Result<ServiceResponse> {
    let (http, payload) = request.into_parts();
    // The client began sending before this instant, so a validity that it counts from its sending
    // ends no later than ours.
    let received = Instant::now();
    let (endpoint, segments) = paths.endpoint(&http);
    let route = endpoint.route(http.method());
    let index = route.as_ref().map_or(endpoint.routes.len(), |index| *index);
    let progress = http.conn_data::<Rc<Progress>>().cloned();
    if let Some(progress) = &progress {
        progress.entered(http.headers().contains_key(header::TRANSFER_ENCODING));
    }
    let timer = endpoint.metrics[index].timer(received);
    let mut span = Span::begin(&app, received, &arrival(&http, endpoint.routes.get(index)));
    let mut body = Bytes::new();
    let mut served = match route {
        Ok(index) => {
            serve(
                &app,
                (&endpoint.routes[index], segments),
                &http,
                progress.as_deref(),
                payload,
                &mut span,
                &mut body,
            )
            .await
        }
        Err(fault) => refuse(&app, fault, &http, payload).await,
    };
    if let Some(progress) = &progress {
        progress.answered();
    }
    let size = match &served {
        Ok(Served::Own(answer)) => answer.size(),
        Ok(Served::Relayed { answer, .. }) => answer.body.len(),
        Ok(Served::Page(page)) => page.body.len(),
        Err(_) => 0,
    };
    let mut charge = Charge::of(&app, size);
    // Only a read can be refused after it has run, and metrics are always served.
    let may_refuse = |route: &Route| route.effect == Effect::Read && !route.is_ops();
    if charge.take_if(|charge| !charge.fits && may_refuse(&endpoint.routes[index])).is_some() {
        served = Err(overload::refuse_answer(&app));
    }
    let cause = cause(&served);
    let problem = cause.as_ref().map(|cause| cause.code);
    timer.end(problem);
    if let Some(cause) = cause
        && endpoint.routes.get(index).is_some_and(Route::is_counted)
    {
        app.telemetry.refused(&body, &cause);
    }
    let is_dashboard = endpoint.routes.first().is_some_and(Route::is_dashboard);
    let mut response = served.map(Served::respond).unwrap_or_else(|fault| {
        let (trace, method, path) = (span.context.trace, http.method().as_str(), http.path());
        let response = respond_with_fault(&app, fault, &LogContext { trace, method, path });
        if is_dashboard { dashboard::show_problem(&app, http.path(), response) } else { response }
    });
    if let Some(route) = endpoint.routes.get(index).filter(|_| !is_dashboard) {
        answer::warn(&mut response, &ignored::in_head(&app, route, &http));
    }
    span.end(&response, problem);
    let Some(progress) = progress else { return Ok(ServiceResponse::new(http, response)) };
    if http.version() < Version::HTTP_11 && answer::end_by_close(&mut response) {
        progress.ends_by_close.set(true);
    }
    if progress.surplus {
        response.head_mut().set_connection_type(ConnectionType::Close);
    }
    let response = response.map_body(|_, body| Outgoing::new(body, progress, charge));
    Ok(ServiceResponse::new(http, response.map_into_boxed_body()))
}

fn arrival<'a>(http: &'a HttpRequest, route: Option<&'static Route>) -> Arrival<'a> {
    Arrival {
        method: http.method().as_str(),
        path: http.path(),
        traceparent: http.headers().get(TRACE_PARENT).map(HeaderValue::as_bytes),
        tracestate: http.headers().get_all(TRACE_STATE).map(HeaderValue::as_bytes).collect(),
        route,
        source: http.peer_addr().map(|peer| peer.ip()),
        forwarded: false,
    }
}

/// The problem of an answer, if it failed.
fn cause(served: &Result<Served, Fault>) -> Option<Cause<'_>> {
    match served {
        Ok(Served::Relayed { answer, .. }) if answer.status >= 400 => {
            Some(Cause::parse(&answer.body))
        }
        // Any other page has done its job, also if it shows a refusal of the API.
        Ok(Served::Page(page)) if page.status == 500 => Some(Cause::parse(&page.body)),
        Ok(_) => None,
        Err(fault) => Some(Cause::of(&fault.problem)),
    }
}

/// Leaves the body of a counted route in `kept`: it has the names for the record of a refusal.
async fn serve(
    app: &Arc<App>,
    (route, segments): (&'static Route, Vec<String>),
    http: &HttpRequest,
    progress: Option<&Progress>,
    mut payload: Payload,
    span: &mut Span<'_>,
    kept: &mut Bytes,
) -> Result<Served, Fault> {
    let (caller, call) = match enter(app, route, http, progress, span.received) {
        Ok(entered) => entered,
        Err(fault) => return refuse(app, fault, http, payload).await,
    };
    let body = whole_body(app, route, http.headers(), &mut payload).await?;
    if route.is_counted() {
        kept.clone_from(&body);
    }
    if let Some(progress) = progress {
        progress.serving();
    }
    let head = Head::of(http, segments);
    let request = Request { app: Arc::clone(app), route, head, body, caller, call };
    span.describe(&request);
    if route.is_dashboard() {
        return Box::pin(dashboard::page(request, http, span.context)).await.map(Served::Page);
    }
    run(app, request, span.context).await
}

/// Serves a checked request, here or on the leader.
pub(crate) async fn run(
    app: &Arc<App>,
    request: Request,
    context: TraceContext,
) -> Result<Served, Fault> {
    let route = request.route;
    // The rare paths are boxed: their size would be copied with every request.
    let _permit = match overload::is_page(route, &request.head) {
        true => Some(Box::pin(deadline::keep(&request, overload::page_permit(app))).await?),
        false => None,
    };
    match forward::remote_leader(app, route, &request.head) {
        Some(leader) => Box::pin(to_leader(app, request, leader, context)).await,
        None => handle(app, request).await.map(Served::Own),
    }
}

/// Forwards a request, or handles it here if this node becomes the leader meanwhile.
async fn to_leader(
    app: &Arc<App>,
    mut request: Request,
    leader: u64,
    context: TraceContext,
) -> Result<Served, Fault> {
    // A state belongs to the client's trace, not to one that began here.
    let parent =
        request.head.header(TRACE_PARENT).and_then(|it| TraceContext::parse(it.as_bytes()));
    let stays =
        |name: &HeaderName| name != TRACE_PARENT && (parent.is_some() || name != TRACE_STATE);
    request.head.headers.retain(|(name, _)| stays(name));
    request.head.headers.push((TRACE_PARENT, context.header()));
    match catch_panic(app, forward::to_leader(&request, leader)).await? {
        Relayed::Answered { leader, answer } => Ok(Served::Relayed { leader, answer }),
        Relayed::Here { doubt } => match handle(app, request.clone()).await {
            Err(fault) if doubt => Err(forward::keep_doubt(&request, fault)),
            answered => answered.map(Served::Own),
        },
    }
}

/// The whole body, within the route's limits of size and time.
pub(crate) async fn whole_body(
    app: &App,
    route: &Route,
    headers: &HeaderMap,
    payload: &mut Payload,
) -> Result<Bytes, Fault> {
    let settings = &app.settings;
    let size_max = match route.body {
        Body::None => return Ok(Bytes::new()),
        Body::Wasm | Body::Form | Body::FormWithWasm => {
            return Box::pin(upload::read(app, route.body, headers, payload)).await;
        }
        Body::Single(_) => settings.body_max,
        Body::Bulk(_) => settings.bulk_body_max,
    };
    if let Err(fault) = body::check_type(headers) {
        body::discard(payload, headers, size_max).await;
        return Err(fault);
    }
    body::read(headers, payload, size_max, settings.body_timeout).await
}

/// Runs the handler within the client's deadline. Not `async`: only the boxed handler is kept.
pub(crate) fn handle(app: &App, request: Request) -> impl Future<Output = Answered> {
    let handler = request.route.handler;
    let work = match request.call.deadline {
        None => handler(request),
        Some(_) => async move { deadline::keep(&request, handler(request.clone())).await }.boxed(),
    };
    catch_panic(app, work)
}

/// Turns a panic into a 500 for this request alone.
pub(crate) async fn catch_panic<T>(
    app: &App,
    handler: impl Future<Output = Result<T, Fault>>,
) -> Result<T, Fault> {
    // A handler owns its state, so a panic leaves nothing shared half changed.
    match AssertUnwindSafe(handler).catch_unwind().await {
        Ok(answered) => answered,
        Err(panic) => {
            app.metrics.panics.inc();
            Err(Fault::internal(format!("the handler panicked: {}", message(&*panic))))
        }
    }
}

/// Runs the checks that need only the head.
fn enter(
    app: &App,
    route: &Route,
    http: &HttpRequest,
    progress: Option<&Progress>,
    received: Instant,
) -> Result<(Caller, Call), Fault> {
    let headers = http.headers();
    if progress.is_some_and(|progress| progress.surplus) {
        overload::admit_surplus(app, route)?;
    }
    check_head_size(app, http.path(), http.query_string(), headers)?;
    // Probes and scrapers reach a node by any name, and learn nothing about locks.
    if !route.is_ops() {
        browser::check_host(http.method(), headers, &app.settings.hosts).inspect_err(|fault| {
            if !app.logged_host.swap(true, Ordering::Relaxed) {
                tracing::warn!("request refused: {} (logged once)", fault.problem.detail);
            }
        })?;
        ignored::check_query(route, http.query_string())?;
        browser::check_origin(http.method(), headers)?;
        accept::check(headers, route.gives)?;
    }
    let source = http
        .peer_addr()
        .map(|peer| request::source::of(peer, headers, &app.settings.trusted_proxies));
    let caller = Caller { source, ..app.anonymous.clone() };
    authorize(app, route, &caller)?;
    Ok((caller, request::call(headers, received)?))
}

/// Checks readiness, permission and draining. A forwarded request passes this on both nodes.
pub(crate) fn authorize(app: &App, route: &Route, caller: &Caller) -> Result<(), Fault> {
    // Never answer from a state that has not caught up with the log. A page reads none itself.
    if !route.is_ops()
        && !route.is_dashboard()
        && (!route.is_diagnosis() || app.node.is_empty())
        && let Some(what) = app.node.waits_for()
    {
        return Err(Fault::not_ready(&what));
    }
    if !caller.role.may(route.permission) {
        return Err(Fault::forbidden());
    }
    if route.draining == Draining::Refuse && app.stopping() {
        return Err(Failure::ShuttingDown.into());
    }
    Ok(())
}

pub(crate) fn check_head_size(
    app: &App,
    path: &str,
    query: &str,
    headers: &HeaderMap,
) -> Result<(), Fault> {
    let fields = headers.iter().map(|(name, value)| name.as_str().len() + value.len());
    if path.len() + query.len() + fields.sum::<usize>() > app.settings.head_max {
        return Err(Fault::headers_too_large(app.settings.head_max));
    }
    Ok(())
}

async fn refuse<T>(
    app: &App,
    fault: Fault,
    http: &HttpRequest,
    mut payload: Payload,
) -> Result<T, Fault> {
    body::discard(&mut payload, http.headers(), app.settings.body_max).await;
    Err(fault)
}

/// The fields that identify a request in the log.
pub(crate) struct LogContext<'a> {
    pub(crate) trace: TraceId,
    pub(crate) method: &'a str,
    pub(crate) path: &'a str,
}

/// Logs a fault and renders it.
pub(crate) fn respond_with_fault(
    app: &App,
    mut fault: Fault,
    context: &LogContext<'_>,
) -> HttpResponse {
    let LogContext { trace, method, path } = *context;
    if let Some(cause) = fault.internal.take() {
        tracing::error!(%trace, method, path, cause, "request failed");
    }
    let (status, code) = (fault.problem.status, fault.problem.code);
    // Refusals are routine, so they have their own target, which is off by default.
    tracing::info!(
        target: "leasehold_http::refused",
        %trace, method, path, status, ?code, "request refused"
    );
    let mut response = fault.respond(trace);
    // Never name this node: it has just failed to act as the leader.
    if matches!(code, Code::NoLeader | Code::OutcomeUnknown)
        && let Some(leader) = app.forwarder.leader().filter(|leader| *leader != app.node.id())
    {
        answer::name_leader(&mut response, leader);
    }
    response
}

fn message(panic: &(dyn Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("no message")
}
