//! What every node does once a second, whether it leads or not.
//!
//! A snapshot is written after `--snapshot-log-bytes` of log, or after a quarter of the last snapshot's
//! size if that is more. This bounds what a restart replays. A leader postpones it while a member catches up,
//! which under load would otherwise need one snapshot after the other.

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

/// A snapshot waits for so many times its usual log at most. That is twice the size of a large snapshot,
/// so a link that carries the log with some room to spare gets a member through.
const POSTPONED_MAX: u64 = 8;
/// It also waits only while that log is below this part of the free space, which the snapshot needs too.
const FREE_PARTS: u64 = 8;

pub(crate) struct Chores {
    pub(crate) gauges: Gauges,
    pub(crate) replica: Arc<Replica>,
    pub(crate) log: LogStore,
    pub(crate) machine: StateMachine,
    pub(crate) history: History,
    pub(crate) reserve: Reserve,
    pub(crate) snapshot_log_bytes: u64,
    /// The state of the wall clock's jump that the log has told of.
    pub(crate) logged_jump: Option<JumpEffect>,
}

impl Chores {
    pub(super) async fn run(&mut self) {
        self.watch_clock();
        self.limit_history();
        self.gauges.update();
        self.snapshot_if_due().await;
    }

    /// Runs on followers too, so that a new leader knows of a jump that came before its term.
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

    fn limit_history(&self) {
        // The table's lock keeps the limit and the index together.
        let table = self.replica.shared.table.read();
        let index = self.replica.shared.applied().map_or(0, |id| id.index);
        self.history.keep_at_most(table.limits().history_max, index);
    }

    async fn snapshot_if_due(&self) {
        let since = self.machine.snapshot_index();
        // A restart replays a byte of the log several times slower than it loads one of a snapshot.
        let enough = (self.machine.snapshot_bytes() / 4).max(self.snapshot_log_bytes);
        let log_bytes = self.log.bytes_since(since);
        // A snapshot that does not fit would keep a copy of the table while it waits.
        if self.reserve.is_needed() || log_bytes < enough {
            return;
        }
        let free_bytes = u64::try_from(self.gauges.metrics.storage_free_bytes.get()).unwrap_or(0);
        let can_wait =
            log_bytes < enough.saturating_mul(POSTPONED_MAX).min(free_bytes / FREE_PARTS);
        if !(can_wait && self.is_member_catching_up()) {
            // This fails only if Raft has stopped.
            let _ = self.replica.raft.trigger().snapshot().await;
        }
    }

    /// Whether a member that answers needs entries which a snapshot would purge from this leader's log.
    fn is_member_catching_up(&self) -> bool {
        let raft = self.replica.raft.data_metrics().borrow_watched().clone();
        let kept_from = raft.last_log.map_or(0, |id| id.index).saturating_sub(ENTRIES_KEPT);
        raft.replication.iter().flatten().any(|(id, matched)| {
            let next = matched.map_or(0, |id| id.index + 1);
            next < kept_from && self.replica.identity.pools.is_connected(*id)
        })
    }
}
