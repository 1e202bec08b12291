//! The bounds that every node has for itself: on connections, batches, pages, exports, uploads and
//! unread answers.
//!
//! The door checks them before it reads a request's body, and again afterwards. The leader's log is
//! bounded by admission control, `leasehold_gate`.

mod batches;
mod concurrency;

pub(crate) use concurrency::{ConcurrencyLimit, InFlight};

use crate::metrics::Metrics;
use crate::router::{Class, Gives, Mark, Route};
use crate::settings::Settings;
use batches::OpenBatches;
use leasehold_convert::ApiError;
use leasehold_node::{Failure, Node, Portion};
use leasehold_wire::api::{Code, Concern, Severity};
use parking_lot::Mutex;
use prometheus::{IntCounter, IntGauge};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Connections beyond `connections_max` that get one answer. Further ones are closed at once.
pub const SURPLUS_CONNECTIONS: usize = 128;
/// The time-outs of a client that uses room beyond a bound.
pub(crate) const SHORT_TIMEOUT: Duration = Duration::from_secs(1);
/// An answer of this size fits the buffer that every connection has, and is not counted as unread.
pub(crate) const PIECE: usize = 32 << 10;
/// Pages of lists that are built at once. A page takes memory before its size is known.
const LISTS_MAX: usize = 16;
/// Uploads that a node has in memory, whether it compiles or forwards them.
const UPLOADS_MAX: usize = 4;
/// How long a refusal needs attention.
pub(crate) const RECENT: Duration = Duration::from_secs(300);

pub(crate) struct Bounds {
    node: Node,
    draining: watch::Sender<bool>,
    connections_max: usize,
    answers_max: usize,
    pub(crate) batches: OpenBatches,
    pub(crate) lists: ConcurrencyLimit,
    /// Apart, or two nodes that take each other for the leader could wait for each other's limit.
    pub(crate) forwarded_lists: ConcurrencyLimit,
    pub(crate) uploads: ConcurrencyLimit,
    /// Forms with a file. The call of the API counts as an upload too.
    pub(crate) forms: ConcurrencyLimit,
    pub(crate) pages: ConcurrencyLimit,
    /// Apart from the pages, so that open tabs never keep an operator from acting.
    pub(crate) actions: ConcurrencyLimit,
    pub(crate) exports: ConcurrencyLimit,
    pub(crate) ticks: ConcurrencyLimit,
    pub(crate) watches: ConcurrencyLimit,
    /// Fewer than the surplus connections, so that probes always find one.
    surplus_holders: ConcurrencyLimit,
    /// Bytes of large answers that are being sent.
    unread: Arc<(AtomicUsize, IntGauge)>,
    pub(crate) connections_refused: Refusals,
    answers_refused: Refusals,
}

impl Bounds {
    pub(crate) fn new(node: Node, settings: &Settings, metrics: &Metrics) -> Self {
        let Settings { connections_max, answers_max, .. } = *settings;
        let refusals = |bound| Refusals {
            total: metrics.over_bound.with_label_values(&[bound]),
            last: Mutex::new(None),
        };
        Self {
            node,
            draining: watch::Sender::new(false),
            connections_max,
            answers_max,
            batches: OpenBatches::new(connections_max),
            lists: ConcurrencyLimit::new("lists", "lists", LISTS_MAX),
            forwarded_lists: ConcurrencyLimit::new("lists", "lists", LISTS_MAX),
            uploads: ConcurrencyLimit::new("uploads", "uploads", UPLOADS_MAX),
            forms: ConcurrencyLimit::new("uploads", "uploads", UPLOADS_MAX),
            pages: ConcurrencyLimit::new("dashboard", "pages", 32),
            actions: ConcurrencyLimit::new("dashboard", "actions", 16),
            exports: ConcurrencyLimit::new("dashboard", "exports", 2),
            // A stream keeps its connection, which a client of locks may need.
            ticks: ConcurrencyLimit::new("dashboard", "streams", (connections_max / 8).min(256)),
            watches: ConcurrencyLimit::new("capacity", "streams", settings.watch_streams_max),
            surplus_holders: ConcurrencyLimit::new(
                "connections",
                "holders",
                SURPLUS_CONNECTIONS * 3 / 4,
            ),
            unread: Arc::new((AtomicUsize::new(0), metrics.unread.clone())),
            connections_refused: refusals("connections_max"),
            answers_refused: refusals("answers_max_bytes"),
        }
    }

    /// A connection beyond `connections_max` serves only what keeps the node alive and explains the
    /// refusals, and holders. Those may wait for the disk, so they are limited.
    pub(crate) fn on_surplus(&self, route: &Route) -> Result<Option<InFlight>, ApiError> {
        if route.is(Mark::OnSurplus) {
            return Ok(None);
        }
        let in_flight = route.may_be_of_holder().then(|| self.surplus_holders.try_take());
        in_flight.flatten().map(Some).ok_or_else(|| self.refuse_surplus())
    }

    /// Decides by the route and the state of the node.
    pub(crate) fn on_head(&self, route: &Route, forwarded: bool) -> Result<(), ApiError> {
        // Never answer from a state that has not caught up with the log. A page reads none itself.
        if !route.is_ops()
            && !route.is_dashboard()
            && !route.is(Mark::BeforeBootstrap)
            && (!route.is(Mark::Diagnosis) || self.node.is_empty())
            && let Some(what) = self.node.waits_for()
        {
            // The node of a forwarded request's client is ready, so `no_leader` fits better.
            return Err(if forwarded {
                Failure::NoLeader.into()
            } else {
                ApiError::not_ready(&what)
            });
        }
        if (route.class == Class::Acquire || route.is(Mark::NotWhileDraining)) && self.is_draining()
        {
            return Err(Failure::ShuttingDown.into());
        }
        Ok(())
    }

    pub(crate) fn refuse_surplus(&self) -> ApiError {
        let max = self.connections_max;
        let detail = format!(
            "this node has reached connections_max ({max}): use an open connection or another node"
        );
        // Clients move to another node on `not_ready`; on `overloaded` they stay.
        leasehold_convert::problem::at_bound(Code::NotReady, "connections", max, detail).into()
    }

    /// Counts a complete request, if its kind is limited.
    pub(crate) async fn on_body(
        &self,
        route: &Route,
        path: &str,
        needs_leader: bool,
        forwarded: bool,
    ) -> Result<Option<InFlight>, ApiError> {
        // A stale read is not counted: it must not queue behind reads that wait for a quorum.
        if route.is(Mark::Paged) && (needs_leader || route.gives == Gives::File) {
            return Ok(Some(
                if forwarded { &self.forwarded_lists } else { &self.lists }.wait().await,
            ));
        }
        if route.gives != Gives::Dashboard {
            return Ok(None);
        }
        match path.rsplit('.').next() {
            _ if !route.is_read() => self.actions.take().map(Some),
            Some("csv") => self.exports.take().map(Some),
            // Assets are constant, and the page of a refusal needs them.
            Some("css" | "js" | "svg" | "woff2") => Ok(None),
            _ => self.pages.take().map(Some),
        }
    }

    /// From now on the node is not ready, and refuses new acquires.
    pub(crate) fn drain(&self) {
        self.draining.send_replace(true);
    }

    pub(crate) fn is_draining(&self) -> bool {
        *self.draining.borrow()
    }

    /// Ends when the node drains or this is dropped.
    pub(crate) fn draining(&self) -> impl Future<Output = ()> + use<> {
        let mut draining = self.draining.subscribe();
        async move { drop(draining.wait_for(|draining| *draining).await) }
    }

    /// Counts a large answer as unread.
    pub(crate) fn charge(&self, bytes: usize) -> Option<Charge> {
        (bytes > PIECE).then(|| {
            let before = self.unread.0.fetch_add(bytes, Relaxed);
            self.unread.1.add(bytes as i64);
            let fits = before == 0 || before + bytes <= self.answers_max;
            Charge { unread: Arc::clone(&self.unread), bytes, fits, portion: None }
        })
    }

    /// Refuses a read whose answer does not fit.
    pub(crate) fn refuse_answer(&self) -> ApiError {
        self.answers_refused.count();
        let max = self.answers_max;
        let detail = format!(
            "this node's buffer for responses that clients have not read yet is full \
             (answers_max_bytes is {max}): try again, or ask with a smaller `limit`"
        );
        leasehold_convert::problem::at_bound(Code::Overloaded, "answers", max, detail).into()
    }

    /// The bounds at which this node has recently refused clients.
    pub(crate) fn concerns(&self) -> Vec<Concern<'static>> {
        let connections = self.connections_refused.concern(
            "connections_refused",
            "connections",
            "Look for a client that leaks connections, or raise `--connections-max` and the limit \
             of open files.",
        );
        let answers = self.answers_refused.concern(
            "answers_refused",
            "large reads",
            "Look for clients that do not read their responses, or raise `--answers-max-bytes`.",
        );
        connections.into_iter().chain(answers).collect()
    }
}

/// Bytes that count as unread until this is dropped.
#[derive(Debug)]
pub(crate) struct Charge {
    unread: Arc<(AtomicUsize, IntGauge)>,
    pub(crate) bytes: usize,
    /// The same bytes in the quota of the caller's team.
    pub(crate) portion: Option<Portion>,
    /// The only large answer always fits, or it could never be read.
    pub(crate) fits: bool,
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.unread.0.fetch_sub(self.bytes, Relaxed);
        self.unread.1.sub(self.bytes as i64);
    }
}

/// The connections that the listeners of one pool of workers may have.
#[derive(Debug)]
pub(crate) struct ConnectionLimit {
    regular: ConcurrencyLimit,
    surplus: ConcurrencyLimit,
}

/// Held while a connection is open.
#[derive(Debug)]
pub(crate) struct OpenConnection {
    pub(crate) surplus: bool,
    _in_flight: InFlight,
}

impl ConnectionLimit {
    pub(crate) fn new(max: usize) -> Self {
        let limit = |max| ConcurrencyLimit::new("connections", "connections", max);
        Self { regular: limit(max), surplus: limit(SURPLUS_CONNECTIONS) }
    }

    pub(crate) fn take(&self) -> Option<OpenConnection> {
        let take = |from: &ConcurrencyLimit, surplus| {
            Some(OpenConnection { surplus, _in_flight: from.try_take()? })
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
    pub(crate) fn count(&self) {
        self.total.inc();
        *self.last.lock() = Some(Instant::now());
    }

    fn concern(&self, code: &'static str, what: &str, advice: &str) -> Option<Concern<'static>> {
        let ago = (*self.last.lock())?.elapsed();
        let message = || {
            format!(
                "This node refused {what} because a limit was reached, most recently {} s ago. \
                 {advice}",
                ago.as_secs()
            )
        };
        (ago < RECENT)
            .then(|| Concern::new(Severity::Warning, code, message(), self.total.get(), 0))
    }
}
