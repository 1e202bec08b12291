//! The bounds on connections and on unread answers, and the refusals beyond them.

use crate::app::App;
use crate::failure::Fault;
use crate::forward;
use crate::request::head::Head;
use crate::routes::Route;
use leasehold_wire::{Code, Concern, Problem, Severity};
use parking_lot::Mutex;
use prometheus::IntCounter;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

/// Connections beyond `connections_max` that get one answer. Further ones are closed at once.
pub const SURPLUS_CONNECTIONS: usize = 128;
/// The time-outs of a client that uses room beyond a bound.
pub(crate) const SHORT_TIMEOUT: Duration = Duration::from_secs(1);
/// Pages of lists that are built at once. A page takes memory before its size is known.
pub(crate) const PAGES_MAX: usize = 16;
/// How long a refusal needs attention.
const RECENT: Duration = Duration::from_secs(300);

/// The connections that the listeners of one pool of workers may have.
#[derive(Debug, Clone)]
pub(crate) struct Slots {
    regular: Arc<Semaphore>,
    surplus: Arc<Semaphore>,
}

/// Held while a connection is open.
#[derive(Debug)]
pub(crate) struct Slot {
    pub(crate) surplus: bool,
    _permit: OwnedSemaphorePermit,
}

impl Slots {
    pub(crate) fn new(max: usize) -> Self {
        let slots = |count: usize| Arc::new(Semaphore::new(count.min(Semaphore::MAX_PERMITS)));
        Self { regular: slots(max), surplus: slots(SURPLUS_CONNECTIONS) }
    }

    pub(crate) fn take(&self) -> Option<Slot> {
        let take = |from: &Arc<Semaphore>, surplus| {
            Some(Slot { surplus, _permit: Arc::clone(from).try_acquire_owned().ok()? })
        };
        take(&self.regular, false).or_else(|| take(&self.surplus, true))
    }
}

/// The refusals at one bound.
#[derive(Debug)]
pub(crate) struct Refusals {
    total: IntCounter,
    last: Mutex<Option<Instant>>,
}

impl Refusals {
    pub(crate) fn new(total: IntCounter) -> Self {
        Self { total, last: Mutex::new(None) }
    }

    pub(crate) fn count(&self) {
        self.total.inc();
        *self.last.lock() = Some(Instant::now());
    }

    fn concern(&self, code: &'static str, what: &str, advice: &str) -> Option<Concern<'static>> {
        let ago = (*self.last.lock())?.elapsed();
        (ago < RECENT).then(|| Concern {
            severity: Severity::Warning,
            code: code.into(),
            message: format!("This node refused {what}, last {} s ago. {advice}", ago.as_secs())
                .into(),
            value: self.total.get(),
            threshold: 0,
        })
    }
}

/// The bounds at which this node has recently refused clients.
pub(crate) fn concerns(app: &App) -> Vec<Concern<'static>> {
    let connections = app.metrics.connections_refused.concern(
        "connections_refused",
        "connections",
        "Look for a client that leaks connections, or raise `--connections-max` and the limit of \
         open files.",
    );
    let answers = app.metrics.answers_refused.concern(
        "answers_refused",
        "large reads",
        "Look for clients that do not read their answers, or raise `--answers-max-bytes`.",
    );
    connections.into_iter().chain(answers).collect()
}

/// A surplus connection serves only what keeps the node alive and explains the refusals.
pub(crate) fn admit_surplus(app: &App, route: &Route) -> Result<(), Fault> {
    if route.on_surplus {
        return Ok(());
    }
    let max = app.settings.connections_max;
    let detail = format!(
        "this node has reached connections_max ({max}): use an open connection or another node"
    );
    // Clients move to another node on `not_ready`; on `overloaded` they stay.
    Err(refusal(Code::NotReady, "connections", max, detail))
}

/// Refuses a read whose answer does not fit.
pub(crate) fn refuse_answer(app: &App) -> Fault {
    app.metrics.answers_refused.count();
    let max = app.settings.answers_max;
    let detail = format!(
        "unread answers have filled answers_max_bytes ({max}): try again, or ask with a smaller \
         `limit`"
    );
    refusal(Code::Overloaded, "answers", max, detail)
}

pub(crate) fn refusal(code: Code, reason: &'static str, max: usize, detail: String) -> Fault {
    Fault::from(Problem {
        reason: Some(reason.into()),
        max: Some(max as u64),
        retry_after_ms: Some(1_000),
        ..Problem::new(503, code, detail)
    })
}

/// Whether a request counts against [`PAGES_MAX`]. A stale read does not: it must not queue behind
/// reads that wait for a quorum.
pub(crate) fn is_page(route: &Route, head: &Head) -> bool {
    route.paged && forward::needs_leader(route, head)
}

/// Waits until another page may be built.
pub(crate) async fn page_permit(app: &App) -> Result<SemaphorePermit<'_>, Fault> {
    app.pages.acquire().await.map_err(|closed| Fault::internal(closed.to_string()))
}
