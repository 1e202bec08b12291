//! Counts the locks, grants, waiters, leases and clients within a *scope*, which is the set of
//! resources that a credential is limited to.
//!
//! The node has ready totals only for all resources, so counting a scope takes a scan. Every page
//! of the dashboard asks for these counts. To limit the cost, only one scan runs at a time, and the
//! result for a large scope is cached.

use leasehold_core::Scope;
use leasehold_node::Node;
use std::time::Instant;
use tokio::sync::Mutex;

/// The counts of a large scope are cached for this multiple of the time that the scan took. So its
/// scans take at most a twentieth of the time.
const SHARED_TIMES: u32 = 20;
/// A scope is large if it has at least this many grants and waiters together.
const LARGE: usize = 1_000;

/// Locks, grants, waiters, leases and clients.
type Figures = [u64; 5];

/// The cached counts of each large scope, with the time at which they expire.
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
