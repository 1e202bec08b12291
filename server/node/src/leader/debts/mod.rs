//! What a new leader commits before any other command: a grant pause, and a token jump.
//!
//! Even a release could issue a token to a waiter. And any other command would stamp the state with
//! the present time, while the jump is measured from its last stamp.
//!
//! After a [cold start](crate::cluster::witness), the state may be an old copy. Its lost future has
//! issued fewer than 1,000 tokens a millisecond, so a jump by the age of the state passes them all.

mod plan;

use crate::cluster::replica::Replica;
use crate::cluster::vote_guard::stand_again;
use crate::runtime;
use crate::token_jump::TokenJump;
use crate::types::{Batch, CommittedLeader};
use leasehold_core::Command;
use openraft::async_runtime::WatchReceiver as _;
use plan::{Plan, Winner};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Returns whether the winner of this term may serve. If not, it may try again.
///
/// The commit has no time limit but `term_ends`: each new try would owe a new jump, and be as slow.
pub(crate) async fn pay(
    replica: &Replica,
    leader: CommittedLeader,
    term_ends: impl Future<Output = ()>,
) -> bool {
    let owes_jump = owes_jump(replica, leader).await;
    let snapshot = replica.raft.data_metrics().borrow_watched().snapshot;
    let snapshot_term = snapshot.map_or(0, |id| id.leader_id.term);
    let winner = Winner {
        id: replica.id,
        term: leader.term,
        stamped_term: replica.shared.stamped_term.load(Ordering::Relaxed).max(snapshot_term),
        has_other_members: replica.members().nodes().count() > 1,
        owes_jump,
        pause: replica.guard.log_end().owed,
        now_ms: runtime::wall_clock_ms(),
    };
    let plan = winner.plan(&replica.shared.table.read());
    match plan {
        Plan::Serve => true,
        Plan::Commit(commands) => {
            commit(
                replica,
                Batch { proposer: 0, seq: 0, at_ms: winner.now_ms, commands },
                term_ends,
            )
            .await
        }
        Plan::SkipTo { term } => {
            tracing::info!(term, "after a cold start, this leader stands again in a later term");
            stand_again(&replica.raft, term).await;
            false
        }
    }
}

async fn owes_jump(replica: &Replica, leader: CommittedLeader) -> bool {
    let is_on = TokenJump::of(&replica.shared.table.read()) == TokenJump::On;
    let within = replica.timing.awake();
    is_on && replica.witnesses.is_cold_start(leader.term, &replica.quorum(), within).await
}

async fn commit(replica: &Replica, batch: Batch, term_ends: impl Future<Output = ()>) -> bool {
    let last_token = || replica.shared.table.read().last_token().0;
    if let Some(Command::RaiseTokenFloor { floor }) = batch.commands.last() {
        tracing::info!(
            last_token = last_token(),
            floor,
            "tokens jump after a cold start, in case the data is an old copy"
        );
    }
    let was_unused = replica.restored.is_unused(&replica.shared.table.read());
    let is_paid = tokio::select! {
        written = replica.raft.client_write(Arc::new(batch)) => written.is_ok(),
        () = term_ends => false,
    };
    if is_paid && was_unused {
        let mark = Arc::clone(&replica.restored);
        let last_token = last_token();
        runtime::blocking(move || mark.follow_jump(last_token)).await;
    }
    is_paid
}
