//! What a new leader commits before any other command: a grant pause, and a token jump.
//!
//! Even a release could issue a token to a waiter. And any other command would stamp the state with
//! the present time, while the jump is measured from its last stamp.
//!
//! After a [cold start](crate::cluster::witness), the state may be an old copy. Its lost future has
//! issued fewer than 1,000 tokens a millisecond, so a jump by the age of the state passes them all.

use crate::cluster::replica::Replica;
use crate::cluster::vote_guard::{NOBODY, force_vote};
use crate::runtime;
use crate::token_jump::TokenJump;
use crate::types::{Batch, CommittedLeader};
use leasehold_core::command::{Action, Administer};
use leasehold_core::restore::JUMP_A_MS;
use leasehold_core::{Command, LockTable, Principal};
use openraft::async_runtime::WatchReceiver as _;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Terms are skipped at ten a second, which no cluster keeps up by elections.
const TOKENS_A_TERM: u64 = 100 * JUMP_A_MS;

/// Returns whether the winner of this term may serve. If not, it may try again.
pub(crate) async fn pay(replica: &Replica, leader: CommittedLeader) -> bool {
    let owes_jump = owes_jump(replica, leader).await;
    if owes_jump && let Some(term) = term_to_skip_to(replica, leader) {
        tracing::info!(term, "after a cold start, this leader stands again in a later term");
        force_vote(&replica.raft, term, NOBODY).await;
        // If Raft has stopped, nobody is to serve.
        let _ = replica.raft.trigger().elect(false).await;
        return false;
    }

    let at_ms = runtime::wall_clock_ms();
    let mut commands = Vec::new();
    let was_unused = {
        let table = replica.shared.table.read();
        commands.extend(grant_pause(replica, &table));
        if owes_jump {
            commands.extend(token_jump(&table, at_ms));
        }
        replica.restored.is_unused(&table)
    };
    if commands.is_empty() {
        return true;
    }
    // One batch, because a pause counts as paid once the tokens have passed its floor.
    let batch = Batch { proposer: 0, seq: 0, at_ms, commands };
    let writing = replica.raft.client_write(Arc::new(batch));
    let written = runtime::timeout_at(runtime::now() + replica.timing.election(), writing).await;
    let is_paid = written.is_some_and(|written| written.is_ok());
    if is_paid && was_unused {
        let mark = Arc::clone(&replica.restored);
        let last_token = replica.shared.table.read().last_token().0;
        runtime::blocking(move || mark.follow_jump(last_token)).await;
    }
    is_paid
}

async fn owes_jump(replica: &Replica, leader: CommittedLeader) -> bool {
    let is_on = TokenJump::of(&replica.shared.table.read()) == TokenJump::On;
    let members = replica.members();
    let within = replica.timing.awake();
    is_on && replica.witnesses.is_cold_start(leader.term, members.membership(), within).await
}

/// The lost future has had terms too. If this leader wrote in one of them, a member that returns
/// from there would take other entries for its own. If it stayed below them, that member would
/// depose it. So terms jump as tokens do. So far the leader has written only a blank entry.
fn term_to_skip_to(replica: &Replica, leader: CommittedLeader) -> Option<u64> {
    if replica.members().nodes().count() == 1 {
        return None;
    }
    let snapshot = replica.raft.data_metrics().borrow_watched().snapshot;
    let snapshot_term = snapshot.map_or(0, |id| id.leader_id.term);
    let stamped_term = replica.shared.stamped_term.load(Ordering::Relaxed).max(snapshot_term);
    let table = replica.shared.table.read();
    let floor = table.token_floor_by_age(runtime::wall_clock_ms());
    let terms = floor.saturating_sub(table.last_token().0) / TOKENS_A_TERM;
    // The state ages during the next election, whose winner must not skip again.
    let has_skipped = leader.term >= stamped_term + terms / 2;
    (!has_skipped).then_some(stamped_term + terms)
}

/// Every voter has agreed to the pause, and so knows its command version.
fn grant_pause(replica: &Replica, table: &LockTable) -> Vec<Command> {
    let owed = replica.guard.log_end().owed;
    if !owed.is_pending(table) {
        return Vec::new();
    }
    let reason = format!("the end of the log may be lost; tokens go on above {}", owed.floor);
    let order = Administer {
        by: Principal::service(),
        source: format!("node {}", replica.id).into(),
        reason: reason.into(),
        action: Action::PauseGrants { floor: owed.floor, ttl_ms: owed.ttl_ms },
    };
    vec![Command::RaiseCommandVersion { to: Command::FOURTH }, Command::Administer(order.into())]
}

fn token_jump(table: &LockTable, now_ms: u64) -> Vec<Command> {
    let last_token = table.last_token().0;
    let floor = table.token_floor_by_age(now_ms);
    if floor <= last_token {
        return Vec::new();
    }
    tracing::info!(
        last_token,
        floor,
        "tokens jump after a cold start, in case the data is an old copy"
    );
    let mut commands = Vec::new();
    // A new cluster stays at the first version while one of its members is away.
    if table.command_version() < Command::SECOND {
        commands.push(Command::RaiseCommandVersion { to: Command::SECOND });
    }
    commands.push(Command::RaiseTokenFloor { floor });
    commands
}
