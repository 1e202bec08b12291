//! `POST /v1/batch` with `independent`: the calls of many callers, which share only their request.
//!
//! Each operation runs the code of its own route, and is logged and counted as a request to that route.
//! It differs in two ways, which [`leasehold_node::Call::shares_answer`] brings about: it waits for
//! nothing but the log, and its grant is handed out only when all operations have ended.

use super::{acquire, batch, release, renew};
use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::door;
use crate::metrics::{RouteMetrics, Timer};
use crate::refusals::Refused;
use crate::request::asked::Asked;
use crate::request::{self, Request, body, deadline};
use crate::request_log::Span;
use crate::router::Route;
use crate::trace_context::TraceId;
use futures_util::stream::FuturesOrdered;
use futures_util::{FutureExt as _, StreamExt as _};
use leasehold_convert::{ApiError, from_wire, to_wire};
use leasehold_core::command::GrantRef;
use leasehold_node::{Call, Failure, Operated};
use leasehold_wire::api::batch::{RawOperation, Verb};
use leasehold_wire::api::parse::without_bom;
use leasehold_wire::api::{self, BatchResult, Code, Invalid, Operation};
use serde::Deserialize;
use serde_json::value::RawValue;
use std::pin::pin;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

/// Policies cost processor time, so other requests of this thread get a turn this often.
const TURN: Duration = Duration::from_millis(1);

/// The operations of an independent batch, unread, so that an invalid one fails by itself.
pub(super) fn operations_of(body: &[u8]) -> Option<Vec<&RawValue>> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Envelope<'a> {
        independent: bool,
        #[serde(borrow)]
        operations: Vec<&'a RawValue>,
    }
    // Serde would also take a list for a struct.
    let object = Some(without_bom(body).trim_ascii_start()).filter(|it| it.starts_with(b"{"))?;
    let envelope: Envelope<'_> = serde_json::from_str(str::from_utf8(object).ok()?).ok()?;
    envelope.independent.then_some(envelope.operations)
}

pub(super) async fn post(app: &App, batch: &Request<'_>, operations: &[&RawValue]) -> Answered {
    from_wire::bounded("operations", operations.len(), api::Batch::OPERATIONS_MAX)?;
    let has = |verb| operations.iter().any(|text| verb_of(text.get()) == Some(verb));
    let _open = app.bounds.batches.open(operations.len() as u32, batch.body.len(), has).await?;
    // Only a refusal of the whole request leads its client to another node.
    if !app.node.is_leading() {
        return Err(Failure::NoLeader.into());
    }
    let routes = Routes::new(app, batch.route);
    // Boxed, because each move of such a future would copy kilobytes.
    let started = operations.iter().map(|text| Box::pin(serve(app, batch, &routes, text.get())));
    let mut ended = run_concurrently(started, app.node.expect_batch()).await;

    // Nothing is awaited from here on, so a client that hangs up has got all grants or none.
    let results = ended.iter_mut().map(|it| it.conclude(app, batch.call)).collect();
    Ok(Answer::json(&api::BatchResults::new(results)).at(app.node.revision()))
}

/// Like `join_all`, but lets other tasks run while it starts the futures. It drops `starting` before any
/// other task runs.
async fn run_concurrently<F: Future>(
    futures: impl ExactSizeIterator<Item = F>,
    shared_entry: impl Sized,
) -> Vec<F::Output> {
    let mut shared_entry = Some(shared_entry);
    let mut outputs = Vec::with_capacity(futures.len());
    let mut running = FuturesOrdered::new();
    let mut turn_began = Instant::now();
    for future in futures {
        running.push_back(future);
        outputs.extend(running.next().now_or_never().flatten());
        if turn_began.elapsed() > TURN {
            drop(shared_entry.take());
            tokio::task::yield_now().await;
            turn_began = Instant::now();
        }
    }
    drop(shared_entry);
    while let Some(output) = running.next().await {
        outputs.push(output);
    }
    outputs
}

/// The routes under which operations count.
struct Routes {
    acquire: Counted,
    renew: Counted,
    release: Counted,
    /// For an operation without a valid `op`.
    batch: Counted,
}

type Counted = (&'static Route, RouteMetrics);

impl Routes {
    fn new(app: &App, batch: &'static Route) -> Self {
        let named = |name| {
            let row = app.routes.iter().find(|row| row.route.name == name);
            (row.map_or(batch, |row| &row.route), app.metrics.route(name))
        };
        Self {
            acquire: named("acquire-lock"),
            renew: named("renew-lock"),
            release: named("release-lock"),
            batch: named(batch.name),
        }
    }

    fn of(&self, verb: Option<Verb>) -> &Counted {
        match verb {
            Some(Verb::Acquire) => &self.acquire,
            Some(Verb::Renew) => &self.renew,
            Some(Verb::Release) => &self.release,
            None => &self.batch,
        }
    }
}

/// An operation that has ended, and waits for the others.
struct EndedOperation<'a> {
    outcome: Result<Done, Box<BatchResult<'static>>>,
    /// Dropping them reports a hang-up.
    records: Option<(Span<'a>, Timer<'a>)>,
}

struct Done {
    operated: Operated,
    revision: u64,
    warnings: Vec<String>,
}

/// An operation after the checks that need no waiting.
enum Checked<'a> {
    Acquire(acquire::Validated),
    Release(GrantRef),
    /// It is validated and authorized only when it runs.
    Renew(api::Renew<'a>),
}

async fn serve<'a>(
    app: &'a App,
    batch: &Request<'_>,
    routes: &'a Routes,
    text: &str,
) -> EndedOperation<'a> {
    let asked = OnceLock::new();
    // The block keeps the large parsed operation out of the future.
    let (request, checked, records) = {
        let parsed = api::parse::<RawOperation<'_>>(text.as_bytes());
        let verb = parsed.as_ref().map_or_else(|_| verb_of(text), |raw| Some(raw.op));
        let (route, metrics) = routes.of(verb);
        let timer = metrics.timer(batch.call.received);
        let mut span = app.spans.begin(batch.call.received, batch.head, Some(route), batch.via);
        let body = batch.body.slice_ref(text.as_bytes());
        let mut request = batch.part(route, body, span.context, &asked);
        span.describe(&request);
        let checked = check(app, &mut request, parsed);
        (request, checked, Some((span, timer)))
    };
    let outcome = match checked {
        Ok(checked) => deadline::enforce(&request, pin!(run(app, &request, checked))).await,
        Err(error) => Err(error),
    };
    let outcome = outcome.map_err(|error| Box::new(refuse(app, &request, &asked, error)));
    EndedOperation { outcome, records }
}

/// The rest of the operation may be invalid.
fn verb_of(text: &str) -> Option<Verb> {
    #[derive(Deserialize)]
    struct Named {
        op: Verb,
    }
    serde_json::from_str::<Named>(text).ok().map(|named| named.op)
}

fn check<'a>(
    app: &App,
    request: &mut Request<'_>,
    parsed: Result<RawOperation<'a>, Invalid>,
) -> Result<Checked<'a>, ApiError> {
    if request.body.len() > app.settings.body_max {
        return Err(body::too_large(app.settings.body_max));
    }
    let raw = parsed?;
    if let Some(ms) = raw.timeout_ms {
        request.call.deadline = Some(request.call.received + request::timeout("timeout_ms", ms)?);
    }
    match raw.shaped()? {
        Operation::Acquire(shape) => {
            acquire::check(app, request, shape, Ok(None)).map(Checked::Acquire)
        }
        Operation::Release(shape) => release::check(request, &shape).map(Checked::Release),
        Operation::Renew(shape) => Ok(Checked::Renew(shape)),
        _ => Err(Invalid::field("op", "is not known", "acquire, renew or release").into()),
    }
}

async fn run(app: &App, request: &Request<'_>, checked: Checked<'_>) -> Result<Done, ApiError> {
    let done = |revision, operated| Done { operated, revision, warnings: Vec::new() };
    match checked {
        Checked::Acquire(validated) => {
            let (granted, warnings) = acquire::run(app, request, validated).await?;
            Ok(Done { warnings, ..done(granted.revision, Operated::Granted(granted)) })
        }
        Checked::Release(grant) => {
            let released = release::run(app, request, grant).await?;
            Ok(done(released.revision, Operated::Released(released.value)))
        }
        Checked::Renew(shape) => {
            // Boxed, because its size would be copied with every operation.
            let renewed = Box::pin(renew::run(app, request, &shape)).await?;
            Ok(done(renewed.revision, Operated::Renewed(renewed)))
        }
    }
}

/// Records and renders a failure, as the origin does for a request.
fn refuse(
    app: &App,
    request: &Request<'_>,
    asked: &OnceLock<Asked>,
    mut error: ApiError,
) -> BatchResult<'static> {
    if error.continues_alone() {
        let mut result = BatchResult::new(BatchResult::CONTINUE_ALONE);
        result.held = error.problem.code == Code::Held;
        return result;
    }
    let Request { caller, route, call, .. } = request;
    let trace: TraceId = request.trace.trace;
    let asked = Some(asked.get_or_init(|| Asked::read(&request.body)));
    let refused = Refused { asked, sender: Some(&caller.identity), source: caller.source, trace };
    // The caller has a valid credential, so nothing is delayed.
    refused.record(app, &error.problem);
    door::log_refusal(app, &mut error, trace, route.method.as_str(), route.path, call.received);

    error.finish(trace.to_string());
    let mut result = batch::failure(error.problem);
    result.warnings = error.warnings;
    result
}

impl EndedOperation<'_> {
    /// Hands out its grant, counts it, and returns its result.
    fn conclude(&mut self, app: &App, call: Call) -> BatchResult<'_> {
        let (result, token) = match &mut self.outcome {
            Ok(done) => done.hand_out(app, call),
            Err(result) => (BatchResult::clone(result), None),
        };
        let Some((span, timer)) = self.records.take() else { return result };
        if result.status == BatchResult::CONTINUE_ALONE {
            span.discard();
            timer.discard();
        } else {
            let problem = result.problem.as_ref().map(|problem| problem.code);
            span.end_with(result.status, token, problem);
            timer.end(result.problem.as_ref().map(|problem| problem.outcome()));
        }
        result
    }
}

impl Done {
    /// Returns the result, and the token for the log.
    fn hand_out(&mut self, app: &App, call: Call) -> (BatchResult<'_>, Option<u64>) {
        let mut token = None;
        if let Operated::Granted(granted) = &mut self.operated {
            granted.hand_out();
            app.statistics.granted(granted, call.received.elapsed());
            token = to_wire::fencing_token(&granted.grant);
        }
        self.operated.bring_up_to_date(call);
        let mut result = batch::success(&self.operated);
        result.revision = Some(self.revision.to_string().into());
        result.warnings = std::mem::take(&mut self.warnings);
        (result, token)
    }
}
