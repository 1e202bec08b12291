//! Counts the locks of a scope. That takes a scan, and every page asks for it.

use leasehold_core::Scope;
use leasehold_node::Node;
use std::time::Instant;
use tokio::sync::Mutex;

/// The count of a large scope is shared for this many times as long as it took.
const SHARED_TIMES: u32 = 20;
const LARGE: usize = 1_000;

/// Locks, grants, waiters, leases and clients.
type Figures = [u64; 5];

#[derive(Debug, Default)]
pub(crate) struct Counts(Mutex<Vec<(Scope, Instant, Figures)>>);

impl Counts {
    pub(crate) async fn of(&self, node: &Node, scope: &Scope) -> Figures {
        let (mut shared, began) = (self.0.lock().await, Instant::now());
        shared.retain(|(_, until, _)| began < *until);
        if let Some((.., figures)) = shared.iter().find(|(other, ..)| other == scope) {
            return *figures;
        }
        let totals @ [_, grants, waiters, ..] = node.count(scope.clone()).await;
        let figures = totals.map(|it| it as u64);
        if grants + waiters >= LARGE {
            shared.push((scope.clone(), began + began.elapsed() * SHARED_TIMES, figures));
        }
        figures
    }
}
