//! `POST /v1/batch` with `"independent": true`. The client libraries use such a batch to send the
//! unrelated calls of many threads or tasks in one request.
//!
//! Each operation is served as if it had come alone: it runs the code of its own route, succeeds or
//! fails by itself, and is logged and counted as a request to that route. But all operations share
//! one response, which causes two differences (see [`leasehold_node::Call::shares_answer`]):
//!
//! - An operation waits for nothing but the Raft log, or it would delay all the others. An acquire
//!   that would have to wait for its lock, or that admission control would delay, gets the result
//!   *continue alone*, and the client sends it again as a request of its own.
//! - A grant is *handed out* only when all operations have ended. Until then the client cannot have
//!   received it, so if the client hangs up, the lock can pass to the next waiter at once.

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
use leasehold_core::command::{GrantRef, Report};
use leasehold_node::{Call, Failure, Operated};
use leasehold_wire::api::batch::{RawOperation, Verb};
use leasehold_wire::api::parse::without_bom;
use leasehold_wire::api::{self, BatchResult, Code, Invalid, Operation};
use serde::Deserialize;
use serde_json::value::RawValue;
use std::pin::pin;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

/// While a batch starts its operations, it yields this often. Evaluating their policies takes CPU
/// time, and would otherwise block the other requests of this worker thread.
const TURN: Duration = Duration::from_millis(1);

/// Returns the operations if the body is an independent batch. They are left unparsed, so that an
/// invalid operation fails alone.
pub(super) fn operations_of(body: &[u8]) -> Option<Vec<&RawValue>> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Envelope<'a> {
        independent: bool,
        #[serde(borrow)]
        operations: Vec<&'a RawValue>,
    }
    // Serde would also accept a JSON array for a struct, so insist on an object.
    let object = Some(without_bom(body).trim_ascii_start()).filter(|it| it.starts_with(b"{"))?;
    let envelope: Envelope<'_> = serde_json::from_str(str::from_utf8(object).ok()?).ok()?;
    envelope.independent.then_some(envelope.operations)
}

pub(super) async fn post(app: &App, batch: &Request<'_>, operations: &[&RawValue]) -> Answered {
    from_wire::bounded("operations", operations.len(), api::Batch::OPERATIONS_MAX)?;
    let has = |verb| operations.iter().any(|text| verb_of(text.get()) == Some(verb));
    let _open = app.bounds.batches.open(operations.len() as u32, batch.body.len(), has).await?;
    // Fail the whole request, and not each operation, because only then does the client try another
    // node.
    if !app.node.is_leading() {
        return Err(Failure::NoLeader.into());
    }
    let routes = Routes::new(app, batch.route);
    // Boxed, because each move of such a future would copy kilobytes.
    let started = operations.iter().map(|text| Box::pin(serve(app, batch, &routes, text.get())));
    let mut ended = run_concurrently(started, app.node.expect_batch()).await;

    // Nothing is awaited from here on, so a hang-up cannot interrupt this: either all grants are
    // handed out, or none.
    let results = ended.iter_mut().map(|it| it.conclude(app, batch.call)).collect();
    Ok(Answer::json(&api::BatchResults::new(results)).at(app.node.revision()))
}

/// Like `join_all`, but yields to other tasks every [`TURN`] while it starts the futures.
///
/// `shared_entry` is a guard that delays the next log entry, so that the operations can share that
/// entry. It is dropped before this function first yields, or it would delay other requests too.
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

/// The routes under which the operations are logged and counted, each with its metrics.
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

/// An operation that has ended, and whose result waits for the rest of the batch.
struct EndedOperation<'a> {
    outcome: Result<Done, Box<BatchResult<'static>>>,
    /// The operation's log record and its timer for the metrics. If they are dropped before
    /// [`Self::conclude`], they report that the client hung up.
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
    Release(GrantRef, Report),
    /// A renewal is validated, and its scope is checked, only when it runs.
    Renew(api::Renew<'a>),
}

/// Parses, checks and runs one operation, whose JSON is `text`.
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

/// Reads only the field `op`, so it works even if the rest of the operation is invalid.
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
        Operation::Release(shape) => {
            release::check(request, &shape).map(|(grant, report)| Checked::Release(grant, report))
        }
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
        Checked::Release(grant, report) => {
            let released = release::run(app, request, grant, report).await?;
            Ok(done(released.revision, Operated::Released(released.value)))
        }
        Checked::Renew(shape) => {
            // Boxed, because this large future would otherwise enlarge the future of every
            // operation.
            let renewed = Box::pin(renew::run(app, request, &shape)).await?;
            Ok(done(renewed.revision, Operated::Renewed(renewed)))
        }
    }
}

/// Records an operation's failure and renders it, as `origins::socket` does for a whole request.
/// *Continue alone* is no failure, and is not recorded.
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
    // The delay that slows down the guessing of credentials is ignored, because this caller has
    // been authenticated.
    refused.record(app, &error.problem);
    door::log_refusal(app, &mut error, trace, route.method.as_str(), route.path, call.received);

    error.finish(trace.to_string());
    let mut result = batch::failure(error.problem);
    result.warnings = error.warnings;
    result
}

impl EndedOperation<'_> {
    /// Hands out the operation's grant if it has one, logs and counts the operation, and returns
    /// its result.
    fn conclude(&mut self, app: &App, call: Call) -> BatchResult<'_> {
        let (result, token) = match &mut self.outcome {
            Ok(done) => done.hand_out(app, call),
            Err(result) => (BatchResult::clone(result), None),
        };
        let Some((span, timer)) = self.records.take() else { return result };
        if result.status == BatchResult::CONTINUE_ALONE {
            // The operation will be logged and counted when the client sends it alone.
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
    /// Marks a grant as given to the client, and reduces the reported validity by the time that the
    /// result has waited for the batch. Returns the result, and the token for the request log.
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
