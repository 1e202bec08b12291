//! While a quorum can exchange packets, the cluster grants, and a renewing holder keeps its lock.

use super::storm::Fault;
use crate::faults::trial::Trial;
use crate::job::Job;

/// Whether these faults leave two nodes that work together, and take one leader at most.
pub(super) fn leaves_a_quorum(hand: &[Fault]) -> bool {
    let nodes_taken = |fault: &Fault| match fault {
        Fault::PacketLoss | Fault::Forgotten | Fault::DeadDns => 0,
        Fault::ClockStep | Fault::KeyRotation | Fault::Flood => 0,
        Fault::Kill | Fault::Freeze | Fault::Isolate | Fault::Cut | Fault::SmallMtu => 1,
        _ => 2,
    };
    hand.iter().map(nodes_taken).sum::<u32>() <= 1
}

/// Call this while the faults are in force.
pub(super) fn assert_served(holder: Job, trial: &Trial<'_>) {
    trial.stay(Job::TTL);
    trial.progress("while a quorum works");
    holder.finish();
}
