//! The *bounds* (limits) that each node applies to its own resources: connections, batches, lists,
//! the dashboard's pages and exports, uploads, and responses that clients have not read yet.
//!
//! The door, which checks every request, calls [`Bounds::on_head`] before it reads a request's
//! body, and [`Bounds::on_body`] afterwards. The leader's Raft log is protected elsewhere, by the
//! admission control in `leasehold_gate`.
//!
//! A *surplus connection* is one beyond `connections_max`. A few of these are accepted for one
//! request each, so that a full node still serves renewals, releases, liveness probes and metrics,
//! and can tell other clients why it refuses them. A node *drains* while it shuts down: it finishes
//! the requests in progress, and refuses new acquires.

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

/// How many connections beyond `connections_max` are accepted, for one request each. Further
/// connections are closed at once.
pub const SURPLUS_CONNECTIONS: usize = 128;
/// The timeout for a client that uses a resource beyond its limit, such as a surplus connection. It
/// is short, so that the resource is soon free again.
pub(crate) const SHORT_TIMEOUT: Duration = Duration::from_secs(1);
/// The size of the pieces in which a response body is written. A body of up to this size fits the
/// buffer that every connection has, so it does not count against `answers_max`, the limit on the
/// bytes of unread responses.
pub(crate) const PIECE: usize = 32 << 10;
/// How many pages of lists are built at a time. A page takes memory before its size is known, so
/// `answers_max` cannot limit it.
const LISTS_MAX: usize = 16;
/// How many uploaded policies a node has in memory at a time, whether it compiles or forwards them.
const UPLOADS_MAX: usize = 4;
/// For how long after a refusal at a limit `leasehold attention` reports it.
pub(crate) const RECENT: Duration = Duration::from_secs(300);

pub(crate) struct Bounds {
    node: Node,
    draining: watch::Sender<bool>,
    connections_max: usize,
    answers_max: usize,
    pub(crate) batches: OpenBatches,
    pub(crate) lists: ConcurrencyLimit,
    /// Lists that another node has forwarded. If they shared `lists`, two nodes that each take the
    /// other for the leader could deadlock, each waiting for a permit of the other.
    pub(crate) forwarded_lists: ConcurrencyLimit,
    pub(crate) uploads: ConcurrencyLimit,
    /// The dashboard's forms that upload a file. They cannot share `uploads`, because the page
    /// passes the file on to the API, and that call takes a permit of `uploads`.
    pub(crate) forms: ConcurrencyLimit,
    /// The dashboard's pages that are being rendered.
    pub(crate) pages: ConcurrencyLimit,
    /// The dashboard's form submissions. They do not share `pages`, so that many open tabs never
    /// keep an operator from acting.
    pub(crate) actions: ConcurrencyLimit,
    /// The dashboard's downloads.
    pub(crate) exports: ConcurrencyLimit,
    /// The event streams that tell the dashboard's pages when to refresh.
    pub(crate) ticks: ConcurrencyLimit,
    pub(crate) watches: ConcurrencyLimit,
    /// Renewals and releases on surplus connections. The limit is below the number of those
    /// connections, so that they leave some for liveness probes.
    surplus_holders: ConcurrencyLimit,
    /// The total size of the large responses that are being sent, and the gauge that reports it.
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
            // Each stream occupies a connection, so the dashboard gets only a small part of those
            // that the clients of locks need.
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

    /// Decides whether a request on a surplus connection is served.
    ///
    /// Routes with [`Mark::OnSurplus`] always are: they keep the node from being restarted, or
    /// explain the refusals. Renewals and releases are served only in a limited number, because
    /// they may wait for the disk. All other requests are refused.
    pub(crate) fn on_surplus(&self, route: &Route) -> Result<Option<InFlight>, ApiError> {
        if route.is(Mark::OnSurplus) {
            return Ok(None);
        }
        let in_flight = route.may_be_of_holder().then(|| self.surplus_holders.try_take());
        in_flight.flatten().map(Some).ok_or_else(|| self.refuse_surplus())
    }

    /// Refuses a request that the node cannot serve because it is still starting, or is draining.
    pub(crate) fn on_head(&self, route: &Route, forwarded: bool) -> Result<(), ApiError> {
        // Never answer from a state that has not caught up with the log. The exceptions are probes
        // and metrics (`is_ops`), the routes that work without a cluster (`BeforeBootstrap`), and,
        // on a node that has data, those that explain why there is no leader (`Diagnosis`).
        //
        // The dashboard's pages are exempt too, because they read the state only through calls of
        // the API, which are checked here.
        if !route.is_ops()
            && !route.is_dashboard()
            && !route.is(Mark::BeforeBootstrap)
            && (!route.is(Mark::Diagnosis) || self.node.is_empty())
            && let Some(what) = self.node.waits_for()
        {
            // The client of a forwarded request is connected to another node, which is ready. So
            // `not_ready` would mislead it.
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

    /// Takes a permit for a request whose body has arrived, if its kind is limited. A list waits
    /// for its permit, whereas a request for the dashboard is refused if there is none.
    pub(crate) async fn on_body(
        &self,
        route: &Route,
        path: &str,
        needs_leader: bool,
        forwarded: bool,
    ) -> Result<Option<InFlight>, ApiError> {
        // A stale read, which uses this node's own state, takes no permit. Otherwise it would queue
        // behind reads that wait for a quorum.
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
            Some("csv" | "xlsx") => self.exports.take().map(Some),
            // Assets are constant, and the page that shows a refusal needs them.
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

    /// A future that completes when the node begins to drain, or when `self` is dropped.
    pub(crate) fn draining(&self) -> impl Future<Output = ()> + use<> {
        let mut draining = self.draining.subscribe();
        async move { drop(draining.wait_for(|draining| *draining).await) }
    }

    /// Counts a response of this size as unread until the result is dropped. Returns `None` for a
    /// response that is too small to count.
    pub(crate) fn charge(&self, bytes: usize) -> Option<Charge> {
        (bytes > PIECE).then(|| {
            let before = self.unread.0.fetch_add(bytes, Relaxed);
            self.unread.1.add(bytes as i64);
            let fits = before == 0 || before + bytes <= self.answers_max;
            Charge { unread: Arc::clone(&self.unread), bytes, fits, portion: None }
        })
    }

    /// The refusal of a read request whose response would exceed `answers_max`.
    pub(crate) fn refuse_answer(&self) -> ApiError {
        self.answers_refused.count();
        let max = self.answers_max;
        let detail = format!(
            "this node's buffer for responses that clients have not read yet is full \
             (answers_max_bytes is {max}): try again, or ask with a smaller `limit`"
        );
        leasehold_convert::problem::at_bound(Code::Overloaded, "answers", max, detail).into()
    }

    /// The warnings for `leasehold attention` about limits at which this node has recently refused
    /// clients.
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
    /// Counts the same bytes against the quota of the caller's team, if it has one.
    pub(crate) portion: Option<Portion>,
    /// Whether the bytes are within the limit. A response always fits if no other is unread, or one
    /// that is larger than the limit could never be read.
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

/// A connection's permit from a [`ConnectionLimit`]. Dropping it makes room for another connection.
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

/// How often one limit has refused a client, and when it last did.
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
        (ago < RECENT).then(|| {
            let finding = format!(
                "This node refused {what} because a limit was reached, most recently {} s ago.",
                ago.as_secs()
            );
            Concern::new(Severity::Warning, code, finding, self.total.get(), 0).advise(advice)
        })
    }
}
