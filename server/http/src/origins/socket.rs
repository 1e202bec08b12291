//! Serves the requests that arrive on a client's connection.
//!
//! [`Listener::serve`] finds the route, and passes the request to the *door*, which checks it and
//! runs its handler or forwards it to the leader. Then it records the outcome, builds the response,
//! and decides whether the connection stays open.
//!
//! Requests are counted in the metrics of routes and in the statistics on refusals only here, on
//! the node that the client is connected to. So a forwarded request is not counted twice. The
//! operations of an independent batch, which carries unrelated calls in one request, are the
//! exception: their handler counts them one by one.

use super::dashboard;
use crate::answer::{self, Answer, Answered, Content};
use crate::app::App;
use crate::bounds::{Charge, SHORT_TIMEOUT};
use crate::connection::outgoing::Outgoing;
use crate::connection::progress::Progress;
use crate::door::{self, Arrival, Origin};
use crate::metrics::{RouteMetrics, UNKNOWN_ROUTE};
use crate::refusals::{Refused, is_denial};
use crate::request::asked::Asked;
use crate::request::body::Chunks;
use crate::request::{Request, body, credentials, head, ignored, source};
use crate::router::{Found, Route, Serves};
use crate::trace_context::TraceId;
use actix_http::{RequestHead, Response};
use actix_web::http::{ConnectionType, Version, header};
use bytes::Bytes;
use leasehold_access::{Channel, Identity, Permission};
use leasehold_wire::api::{Code, Problem};
use std::convert::Infallible;
use std::rc::Rc;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// The state of one listening address on one worker thread.
pub(crate) struct Listener {
    app: Arc<App>,
    serves: Serves,
    /// The metrics of each row of the route table, followed by those of requests that match no
    /// route.
    metrics: Vec<RouteMetrics>,
}

impl Listener {
    pub(crate) fn new(app: &Arc<App>, serves: Serves) -> Rc<Self> {
        let names = app.routes.iter().map(|row| row.route.name).chain([UNKNOWN_ROUTE]);
        let metrics = names.map(|name| app.metrics.route(name)).collect();
        Rc::new(Self { app: Arc::clone(app), serves, metrics })
    }

    /// Routes a request, runs it, accounts for its outcome and renders the response.
    ///
    /// Every outcome takes all of these steps, so nothing returns early.
    pub(crate) async fn serve(
        self: Rc<Self>,
        mut request: actix_http::Request,
    ) -> Result<Response<Outgoing>, Infallible> {
        // A grant's validity is counted from this instant. The client began sending earlier, so by
        // its own count the grant ends no later than by the server's.
        let received = Instant::now();
        let app = &self.app;
        let progress = progress_of(&request);
        let mut payload = request.take_payload();
        let head = request.head();
        progress.entered(head.headers.contains_key(header::TRANSFER_ENCODING));

        let Found { index, segments, is_dashboard } = app.find(self.serves, head);
        let at = index.as_ref().map_or(app.routes.len(), |index| *index);
        let route = app.routes.get(at).map(|row| &row.route);
        let timer = self.metrics[at].timer(received);
        let origin = self.origin(received, &progress);
        let mut span = app.spans.begin(received, head, route, origin.via(app));
        let trace = span.context;
        let asked = &OnceLock::new();
        let mut exchange = Exchange {
            app,
            head,
            route,
            is_dashboard,
            trace: trace.trace,
            caller: None,
            body: None,
            asked,
            refused_caller: None,
            since: received,
        };

        let mut answered = match index {
            Ok(index) => {
                let arrival = Arrival {
                    origin,
                    row: &app.routes[index],
                    head,
                    segments: &segments,
                    trace,
                    asked,
                };
                let complete = |request: &Request<'_>| {
                    progress.serving();
                    span.describe(request);
                    exchange.note_complete(request);
                    !progress.hung_up.get()
                };
                let render = |request: &Request<'_>| dashboard::page(app, request);
                door::enter(app, arrival, &mut payload, complete, render).await
            }
            Err(error) => Err(error),
        };
        if exchange.body.is_none()
            && let Some(problem) = answer::problem_of(&answered)
        {
            // The request was refused before its body was read. Find out who sent it and for which
            // lock, for the record of the refusal. Boxed, so that the future of every other request
            // stays small.
            Box::pin(exchange.recognize(problem, &progress, &mut payload)).await;
        }
        if exchange.body.is_none() {
            body::discard(&mut payload, &head.headers, app.settings.body_max).await;
        }
        progress.answered();

        // A large response counts against the limit on unread bytes, and a read that does not fit
        // is refused.
        let charge = exchange.charge_or_refuse(&mut answered);
        let is_kept = app.teams.keeps(exchange.caller.as_deref(), &progress);
        let problem = exchange.code_of_failure(&answered);
        let has_room = route.is_none_or(|route| app.room.keeps(route, problem));
        let outcome =
            |code: Code| answer::problem_of(&answered).map_or(code.as_str(), Problem::outcome);
        timer.end(problem.map(outcome));

        let delay = answer::problem_of(&answered).and_then(|it| exchange.record_failure(it));
        let answer = exchange.render(answered);
        span.end(&answer, problem);
        // A denial may be delayed, so that guessing credentials is slow.
        if let Some(delay) = delay {
            Box::pin(tokio::time::sleep(delay)).await;
        }
        let answer = answer.correlated(head::correlation_id(head).cloned());
        let mut response = respond(answer, head, progress, charge);
        if problem == Some(Code::NoLeader) || !is_kept || !has_room {
            // Closing frees the connection if the node is short of connections, or the caller's
            // team has used up its quota of them. After `no_leader` it helps a client that reaches
            // all nodes through one address, because only a new connection can lead to another
            // node.
            response.head_mut().set_connection_type(ConnectionType::Close);
        }
        Ok(response)
    }

    fn origin<'a>(&self, received: Instant, progress: &'a Progress) -> Origin<'a> {
        Origin::Socket {
            received,
            surplus: progress.surplus,
            channel: &progress.channel,
            is_ops_port: self.serves == Serves::OnlyOps,
        }
    }
}

/// The state of the request's connection.
fn progress_of(request: &actix_http::Request) -> Rc<Progress> {
    request.conn_data().map_or_else(|| Rc::new(Progress::new(false, Default::default())), Rc::clone)
}

/// What the steps after the handler need to know about a request.
struct Exchange<'a> {
    app: &'a Arc<App>,
    head: &'a RequestHead,
    route: Option<&'a Route>,
    is_dashboard: bool,
    trace: TraceId,
    /// `None` until the door has authenticated the caller and read the whole body.
    caller: Option<Arc<Identity>>,
    body: Option<Bytes>,
    /// The resources and client ids that the request names, for the record of a refusal.
    asked: &'a OnceLock<Asked>,
    /// The caller of a request that the door refused before it read the body, if that caller is
    /// known.
    refused_caller: Option<Arc<Identity>>,
    /// When the request was complete. Until then, when its head arrived.
    since: Instant,
}

impl Exchange<'_> {
    fn note_complete(&mut self, request: &Request<'_>) {
        self.caller = Some(Arc::clone(&request.caller.identity));
        self.body = Some(request.body.clone());
        self.since = Instant::now();
    }

    /// Counts a large answer against the node's and the team's limits on unread bytes. Replaces the
    /// answer to a read with a refusal if it does not fit.
    fn charge_or_refuse(&self, answered: &mut Answered) -> Option<Charge> {
        let bytes = answered.as_ref().ok()?.whole().len();
        let mut charge = self.app.bounds.charge(bytes)?;
        self.app.teams.on_answer(self.caller.as_deref(), Some(&mut charge));
        // Only a read can be refused after it has run, and metrics are always served.
        let may_refuse = self.route.is_some_and(|route| route.is_read() && !route.is_ops());
        if may_refuse && !charge.fits {
            *answered = Err(self.app.bounds.refuse_answer());
            return None;
        }
        Some(charge)
    }

    fn is_counted(&self) -> bool {
        self.route.is_some_and(Route::is_counted)
    }

    /// Identifies the caller of a request that was refused before its body was read, and then reads
    /// the body. The refusal can then be recorded with the resource and the client id that it
    /// concerns. The body of an unknown caller is not read, so that it cannot put names into the
    /// statistics.
    async fn recognize(
        &mut self,
        problem: &Problem<'_>,
        progress: &Progress,
        payload: &mut impl Chunks,
    ) {
        if !self.is_counted() {
            return;
        }
        let headers = &self.head.headers;
        let bearer = credentials::bearer(headers);
        let is_unavailable =
            matches!(problem.code, Code::NotReady | Code::ShuttingDown | Code::NoLeader);
        // A surplus connection (one beyond `connections_max`) is refused in order to save memory,
        // so its body is not read.
        if is_unavailable && !progress.surplus {
            self.refused_caller = self.entitled(bearer, &progress.channel);
        } else if is_denial(problem) {
            self.refused_caller = self.app.access.recognize(bearer, &progress.channel);
        }
        if self.refused_caller.is_some() {
            let size_max = self.app.settings.body_max;
            // A node that is shutting down does not wait, and reads only what has already arrived.
            let timeout =
                if self.app.bounds.is_draining() { Duration::ZERO } else { SHORT_TIMEOUT };
            self.body = body::read(headers, payload, size_max, timeout).await.ok();
        }
    }

    /// The caller, if the credentials that this node knew last allow it to take locks.
    fn entitled(&self, bearer: Option<&str>, channel: &Channel) -> Option<Arc<Identity>> {
        // Without data, a node cannot know whether its cluster requires credentials.
        if self.app.node.is_empty() {
            return None;
        }
        let caller = self.app.access.identify(bearer, None, channel).ok()?;
        let may_be_stale = true;
        self.app.access.check_valid(&caller, may_be_stale).ok()?;
        caller.may(Permission::Lock).ok()?;
        Some(caller.identity)
    }

    fn sender(&self) -> Option<&Identity> {
        self.caller.as_deref().or(self.refused_caller.as_deref())
    }

    /// The error code under which the request is counted, or `None` if it counts as a success.
    fn code_of_failure(&self, answered: &Answered) -> Option<Code> {
        match answered {
            Ok(answer) if answer.status.as_u16() < 400 => None,
            // A page that shows the API's refusal to its visitor has itself succeeded.
            Ok(answer) if self.is_dashboard && answer.status != 500 => None,
            _ => Some(answer::problem_of(answered).map_or(Code::Internal, |it| it.code)),
        }
    }

    /// The names that the handler has noted, or else those that can be parsed from the body.
    fn asked(&self) -> &Asked {
        self.asked.get_or_init(|| {
            let asked = Asked::read(self.body.as_deref().unwrap_or_default());
            if let Some(route) = self.route { asked.on(route) } else { asked }
        })
    }

    /// Records the failure in the statistics. Returns how long the response must be delayed, so
    /// that guessing credentials is slow.
    fn record_failure(&self, problem: &Problem<'_>) -> Option<Duration> {
        let source = source::of_head(self.head, &self.app.settings.trusted_proxies);
        let asked = self.is_counted().then(|| self.asked());
        Refused { asked, sender: self.sender(), source, trace: self.trace }
            .record(self.app, problem)
    }

    /// Turns an error into a problem document or an error page, and warns of ignored input.
    fn render(&self, answered: Answered) -> Answer {
        let app = self.app;
        let mut answer = answered.unwrap_or_else(|error| {
            let method = self.head.method.as_str();
            let path = self.head.uri.path();
            let answer = door::refusal(app, error, self.trace, method, path, self.since);
            if self.is_dashboard { dashboard::show_problem(app, path, answer) } else { answer }
        });
        if !self.is_dashboard
            && let Some(route) = self.route
        {
            answer.warn(&ignored::in_head(route, self.head, &app.settings, app.access.mode()));
        }
        answer
    }
}

/// Converts an answer into actix's response, and marks it `Connection: close` where the connection
/// cannot be reused.
fn respond(
    Answer { status, headers, body, .. }: Answer,
    request: &RequestHead,
    progress: Rc<Progress>,
    charge: Option<Charge>,
) -> Response<Outgoing> {
    // HTTP/1.0 has no chunks, so a stream ends with its connection.
    let ends_by_close = request.version < Version::HTTP_11 && matches!(body, Content::Stream(_));
    // The client's certificate was refused. Only on a new connection can it show a renewed one.
    let is_outdated = status == 401 && progress.channel.has_certificate();
    // `connection` hides an offer to upgrade the protocol only if the head arrives in one read.
    // After an offer that actix sees, actix closes the connection without announcing it, and a
    // proxy would try to reuse the connection.
    let offers_upgrade = request.connection_type() == ConnectionType::Upgrade;
    let closes = ends_by_close || progress.surplus || is_outdated || offers_upgrade;
    if ends_by_close {
        progress.ends_by_close.set(true);
    }
    let mut response = Response::with_body(status, Outgoing::new(body, progress, charge));
    let head = response.head_mut();
    headers.into_iter().for_each(|(name, value)| head.headers.append(name, value));
    head.no_chunking(ends_by_close);
    if closes {
        head.set_connection_type(ConnectionType::Close);
    }
    response
}
