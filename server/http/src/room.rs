//! Keeps connections and memory for holders, which waiters and refused clients would take.

use crate::request::{Request, head};
use crate::router::{Class, Mark, Route};
use leasehold_convert::{ApiError, from_wire, problem};
use leasehold_core::command::Acquire;
use leasehold_node::{MemoryLevel, Node};
use leasehold_wire::api::{self, Code, Problem};
use prometheus::IntGauge;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// Waiters leave this part of `connections_max` to others.
const KEPT_PARTS: usize = 8;
/// Waiters come and go, so there may soon be room.
const RETRY_MS: u64 = 1_000;

pub(crate) struct Room {
    node: Node,
    waiters_max: usize,
    /// Single acquires in progress on this node's connections. All but the waiters are soon over.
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

    /// Refuses a new waiter for which this node has no room. The body is parsed only then.
    pub(crate) fn admit(&self, request: &Request<'_>) -> Result<Option<Acquiring<'_>>, ApiError> {
        let may_wait = request.route.is(Mark::Grants) && !request.route.is(Mark::ClassByContent);
        if !may_wait {
            return Ok(None);
        }
        let is_crowded = self.acquires.fetch_add(1, Relaxed) >= self.waiters_max;
        let acquiring = Acquiring(&self.acquires);
        if is_crowded && self.is_new_wait(request) {
            return Err(self.refuse_waiter());
        }
        // The leader does not see what the waiters cost a follower.
        if self.is_memory_short() && !self.node.is_leading() && self.is_new_wait(request) {
            self.node.check_memory().map_err(|_short| send_elsewhere())?;
        }
        Ok(Some(acquiring))
    }

    /// Whether a connection may stay open after this answer.
    pub(crate) fn keeps(&self, route: &Route, problem: Option<Code>) -> bool {
        match problem {
            // A long wait goes on at once, and must not compete for a connection.
            Some(Code::WaitTimeout) => true,
            // A refused client would leave it idle.
            Some(Code::Shed | Code::NotReady) if route.class == Class::Acquire => {
                let is_crowded = self.connections.get() as usize > self.waiters_max;
                !is_crowded && !self.is_memory_short()
            }
            _ => route.is_ops() || self.node.memory_level() < MemoryLevel::Exhausted,
        }
    }

    fn is_memory_short(&self) -> bool {
        self.node.memory_level() > MemoryLevel::Ample
    }

    fn is_new_wait(&self, request: &Request<'_>) -> bool {
        self.parse(request).is_some_and(|it| it.wait && !self.node.remembers(&it))
    }

    /// The handler says what is wrong with an invalid request.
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

/// Clients move to another node on `not_ready`.
fn send_elsewhere() -> ApiError {
    let detail = "this node is near its memory limit (memory_max_bytes), and takes no new \
        waiters: try again, or use another node";
    let problem = Problem::new(503, Code::NotReady, detail).with_reason("capacity");
    problem.with_retry_after_ms(RETRY_MS).into()
}
