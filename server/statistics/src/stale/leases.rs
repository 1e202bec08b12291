//! Finds the grants that belonged to a *lost* lease, one that has ended without its owner asking
//! for that, after a client has tried to use the lease. Each of those grants is then recorded as
//! having a *stale holder*: a client that uses a grant after its end.
//!
//! The history of grants has no index by lease, so we read all grants that ended in the same
//! millisecond as the lease. One request may name many leases, so the search runs in a background
//! task, and no request waits for it.

use super::notes::{Notes, UsedLease};
use leasehold_node::Node;
use std::time::Duration;

/// The pause between two rounds of searches, so that a client that retries in a loop causes few
/// reads.
const PAUSE: Duration = Duration::from_millis(250);
/// The most grants that one search reads. Usually far fewer end in one millisecond, because an
/// expiry ends 256 at a time by default.
const GRANTS_MAX: usize = 4_096;

/// Searches for the grants of the leases that are queued in `notes`. It never returns.
pub(crate) async fn look_up(node: &Node, notes: &Notes) {
    loop {
        let mut leases = notes.take_leases().await;
        while let Some(ended_at_ms) = leases.first().map(|it| it.lease.ended_at_ms) {
            let (together, others): (Vec<_>, Vec<_>) =
                leases.into_iter().partition(|it| it.lease.ended_at_ms == ended_at_ms);
            leases = others;
            note_grants(node, notes, ended_at_ms, &together).await;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Records the grants of `leases`, which all ended at `ended_at_ms` and so share one read. If the
/// read fails or is cut short, the journal notes that its list is incomplete.
async fn note_grants(node: &Node, notes: &Notes, ended_at_ms: u64, leases: &[UsedLease]) {
    let Ok(records) = node.grants_ended_at(ended_at_ms, GRANTS_MAX).await else {
        notes.note_dropped(leases[0].uses);
        return;
    };
    if records.len() >= GRANTS_MAX {
        notes.note_dropped(leases[0].uses);
    }
    for UsedLease { lease, uses } in leases {
        for record in &records {
            let is_its_own = record.grant.lease == lease.id && record.how == lease.how;
            // Whoever named the lease need not be its owner. Only the owner's use makes a stale
            // holder.
            if is_its_own && lease.caller.is(&record.grant.owner) {
                notes.add(record, *uses);
            }
        }
        tokio::task::coop::consume_budget().await;
    }
}
