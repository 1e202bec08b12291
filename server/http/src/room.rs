//! Keeps waiters and refused clients from using up this node's connections and memory.
//!
//! A client that waits for a lock occupies a connection for its whole wait. If waiters took all
//! connections, the holders could not connect to renew or release their locks, and so no waiter
//! would get its turn. Two rules prevent that:
//!
//! - A new wait is refused once acquires occupy 7/8 of `connections_max`, or if this node is a
//!   follower that is short of memory. The repeat of a known request is not refused, because it
//!   would lose its place in the queue.
//! - While connections or memory are scarce, the connection of a refused acquire is closed.

use crate::request::{Request, head};
use crate::router::{Class, Mark, Route};
use leasehold_convert::{ApiError, from_wire, problem};
use leasehold_core::command::Acquire;
use leasehold_node::{MemoryLevel, Node};
use leasehold_wire::api::{self, Code, Problem};
use prometheus::IntGauge;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Waiters must leave `1 / KEPT_PARTS` of `connections_max` to other clients.
const KEPT_PARTS: usize = 8;
/// The retry delay when memory is short. It is brief, because waits end all the time.
const RETRY_MS: u64 = 1_000;

pub(crate) struct Room {
    node: Node,
    waiters_max: usize,
    /// The acquires in progress on this node's connections, not counting batches. It stands in for
    /// the number of waiters, because an acquire that does not wait ends quickly.
    acquires: AtomicUsize,
    connections: IntGauge,
}

/// Counts an acquire until it is dropped.
pub(crate) struct Acquiring<'a>(&'a AtomicUsize);

impl Drop for Acquiring<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

impl Room {
    pub(crate) fn new(node: Node, connections_max: usize, connections: IntGauge) -> Self {
        node.count_connections_with(connections.clone());
        let waiters_max = connections_max - connections_max / KEPT_PARTS;
        Self { node, waiters_max, acquires: AtomicUsize::new(0), connections }
    }

    /// Counts an acquire until the result is dropped, or refuses it if it is a new wait for which
    /// this node has no room. The body is parsed only if room is short, so that normally it costs
    /// nothing.
    pub(crate) fn admit(&self, request: &Request<'_>) -> Result<Option<Acquiring<'_>>, ApiError> {
        // Of the routes that grant locks, leave out the batch (`ClassByContent`).
        let may_wait = request.route.is(Mark::Grants) && !request.route.is(Mark::ClassByContent);
        if !may_wait {
            return Ok(None);
        }
        let is_crowded = self.acquires.fetch_add(1, Relaxed) >= self.waiters_max;
        let acquiring = Acquiring(&self.acquires);
        if is_crowded && self.is_new_wait(request) {
            return Err(self.refuse_waiter());
        }
        // The leader checks its own memory when it admits the acquire. But it does not see the
        // memory that the waiters' connections take on a follower.
        if self.is_memory_short() && !self.node.is_leading() && self.is_new_wait(request) {
            self.node.check_memory().map_err(|_short| send_elsewhere())?;
        }
        Ok(Some(acquiring))
    }

    /// Whether a connection may stay open after a response on `route`. `problem` is the response's
    /// error code, if it has one.
    pub(crate) fn keeps(&self, route: &Route, problem: Option<Code>) -> bool {
        match problem {
            // A client with a long wait repeats its request at once. If it had to reconnect, it
            // might find no free connection, and lose its place in the queue.
            Some(Code::WaitTimeout) => true,
            // A refused client would leave its connection idle while it backs off.
            Some(Code::Shed | Code::NotReady) if route.class == Class::Acquire => {
                let is_crowded = self.connections.get() as usize > self.waiters_max;
                !is_crowded && !self.is_memory_short()
            }
            // At the worst level of memory, keep only the connections of probes and metrics.
            _ => route.is_ops() || self.node.memory_level() < MemoryLevel::Exhausted,
        }
    }

    fn is_memory_short(&self) -> bool {
        self.node.memory_level() > MemoryLevel::Ample
    }

    /// Whether the request is an acquire that may wait, and is not the repeat of a known request.
    fn is_new_wait(&self, request: &Request<'_>) -> bool {
        self.parse(request).is_some_and(|it| it.wait && !self.node.remembers(&it))
    }

    /// Parses an acquire. An invalid one gives `None`, and its handler reports the error later.
    fn parse(&self, request: &Request<'_>) -> Option<Acquire> {
        let shape: api::Acquire<'_> = api::parse(&request.body).ok()?;
        let key = head::idempotency_key(request.head, shape.request_id.as_deref()).ok()?;
        let parsed = from_wire::acquire(shape, key.as_deref(), &request.rules(&self.node));
        parsed.ok().map(|(acquire, _wait_ms)| acquire)
    }

    fn refuse_waiter(&self) -> ApiError {
        let max = self.waiters_max;
        let detail = format!(
            "{max} requests wait on this node, and the rest of connections_max is kept for \
             holders: try again, or use another node"
        );
        problem::at_bound(Code::NotReady, "connections", max, detail).into()
    }
}

/// The refusal when memory is short. Its code is `not_ready`, on which clients try another node.
fn send_elsewhere() -> ApiError {
    let detail = "this node is near its memory limit (memory_max_bytes), and takes no new \
        waiters: try again, or use another node";
    let problem = Problem::new(503, Code::NotReady, detail).with_reason("capacity");
    problem.with_retry_after_ms(RETRY_MS).into()
}
