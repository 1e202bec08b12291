//! What every node does once a second, whether it leads or not.
//!
//! A snapshot is written after `--snapshot-log-bytes` of log, or after a quarter of the last
//! snapshot's size if that is more. This bounds what a restart replays.
//!
//! A leader postpones its snapshot while a member catches up, because a snapshot purges the log
//! entries that the member needs next. Under load, the member would otherwise need one snapshot
//! after the other, and never catch up.

use crate::cluster::replica::Replica;
use crate::config::ENTRIES_KEPT;
use crate::leader::gauges::Gauges;
use crate::runtime;
use crate::runtime::record_clock::{ClockJump, JumpEffect};
use crate::storage::history::History;
use crate::storage::log::LogStore;
use crate::storage::reserve::Reserve;
use crate::storage::state::StateMachine;
use openraft::async_runtime::WatchReceiver as _;
use std::sync::Arc;

/// While a member catches up, a snapshot is postponed until the log has grown to at most this many
/// times the size that normally triggers one.
///
/// For a large state, that is twice the size of its snapshot. So a member can catch up over any
/// link that is somewhat faster than the log grows.
const POSTPONED_MAX: u64 = 8;
/// A snapshot is postponed only while the log since the last one is smaller than the free disk
/// space divided by this number. The snapshot itself needs that space too.
const FREE_PARTS: u64 = 8;

pub(crate) struct Chores {
    pub(crate) gauges: Gauges,
    pub(crate) replica: Arc<Replica>,
    pub(crate) log: LogStore,
    pub(crate) machine: StateMachine,
    pub(crate) history: History,
    pub(crate) reserve: Reserve,
    pub(crate) snapshot_log_bytes: u64,
    /// What was last logged about a jump of the wall clock: whether the time stamps of records
    /// ignore it or follow it, or the clock came back. Only a change of this is logged again.
    pub(crate) logged_jump: Option<JumpEffect>,
}

impl Chores {
    pub(super) async fn run(&mut self) {
        self.watch_clock();
        self.limit_history();
        self.gauges.update();
        self.snapshot_if_due().await;
    }

    /// Checks the wall clock for jumps, and logs them. This runs on followers too, so that a new
    /// leader knows of a jump that came before its term.
    fn watch_clock(&mut self) {
        let newest = self.replica.shared.table.read().at_ms();
        runtime::record_clock().set_newest_stamp(newest);
        let jump = runtime::record_clock().jump();
        if let Some(ClockJump { by_ms, effect }) = jump
            && self.logged_jump != Some(effect)
        {
            tracing::warn!(by_ms, ?effect, "the wall clock jumped: see `leasehold attention`");
        }
        self.logged_jump = jump.map(|jump| jump.effect);
    }

    /// Passes the replicated limit on the number of ended grants on to the history.
    fn limit_history(&self) {
        // Read the limit and the applied index under one lock of the table, so that the limit is
        // the one in force at that index.
        let table = self.replica.shared.table.read();
        let index = self.replica.shared.applied().map_or(0, |id| id.index);
        self.history.keep_at_most(table.limits().history_max, index);
    }

    async fn snapshot_if_due(&self) {
        let since = self.machine.snapshot_index();
        // A restart replays a byte of the log several times more slowly than it loads a byte of a
        // snapshot. So a new snapshot is worthwhile once the log has a quarter of the last one's
        // size.
        let enough = (self.machine.snapshot_bytes() / 4).max(self.snapshot_log_bytes);
        let log_bytes = self.log.bytes_since(since);
        // Start no snapshot while the disk is short of space. It would keep a copy of the table in
        // memory for as long as it waits for room.
        if self.reserve.is_needed() || log_bytes < enough {
            return;
        }
        let free_bytes = u64::try_from(self.gauges.metrics.storage_free_bytes.get()).unwrap_or(0);
        let can_wait =
            log_bytes < enough.saturating_mul(POSTPONED_MAX).min(free_bytes / FREE_PARTS);
        if !(can_wait && self.is_member_catching_up()) {
            // Triggering a snapshot fails only if Raft has stopped.
            let _ = self.replica.raft.trigger().snapshot().await;
        }
    }

    /// Whether a connected member needs entries that a snapshot would purge from this leader's log.
    fn is_member_catching_up(&self) -> bool {
        let raft = self.replica.raft.data_metrics().borrow_watched().clone();
        let kept_from = raft.last_log.map_or(0, |id| id.index).saturating_sub(ENTRIES_KEPT);
        raft.replication.iter().flatten().any(|(id, matched)| {
            let next = matched.map_or(0, |id| id.index + 1);
            next < kept_from && self.replica.identity.pools.is_connected(*id)
        })
    }
}
