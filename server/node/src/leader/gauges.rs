//! Copies the sizes of the state, the log and the queues into their Prometheus gauges. Every node
//! does this once a second, and only the leader exports the ages of waiters and the lag of members.

use crate::cluster::replica::Replica;
use crate::leader::batcher::Batcher;
use crate::leader::hub::Hub;
use crate::metrics::Metrics;
use crate::runtime::{self, dates::date_of};
use crate::storage::history::History;
use crate::storage::log::LogStore;
use crate::storage::reserve::Reserve;
use crate::storage::state::StateMachine;
use openraft::async_runtime::WatchReceiver as _;
use prometheus::IntGauge;
use std::sync::Arc;
use std::time::Duration;

/// A new leader learns within this time how long the logs of the running members are. Until then
/// Raft counts none of their entries, and every election would show the whole log as their lag.
const LOGS_KNOWN_WITHIN: Duration = Duration::from_secs(5);

pub(crate) struct Gauges {
    pub(crate) metrics: Metrics,
    pub(crate) hub: Arc<Hub>,
    pub(crate) batcher: Arc<Batcher>,
    pub(crate) replica: Arc<Replica>,
    pub(crate) log: LogStore,
    pub(crate) machine: StateMachine,
    pub(crate) history: History,
    pub(crate) reserve: Reserve,
}

impl Gauges {
    pub(super) fn update(&self) {
        self.update_sizes();
        self.update_raft();
    }

    fn update_sizes(&self) {
        fn set(gauge: &IntGauge, value: impl TryInto<i64>) {
            gauge.set(value.try_into().unwrap_or(i64::MAX));
        }
        let metrics = &self.metrics;
        let shared = &self.replica.shared;
        let counts = shared.table.read().counts();
        set(&metrics.command_level, shared.table.read().command_version());
        set(&metrics.locks, counts.locks);
        set(&metrics.grants, counts.grants);
        set(&metrics.waiters, counts.tickets);
        set(&metrics.leases, counts.leases);
        set(&metrics.clients, counts.clients);
        set(&metrics.remembered, counts.ended);
        set(&metrics.metadata_bytes, counts.metadata_bytes);
        set(&metrics.proposals, self.batcher.queued());
        set(&metrics.log_queue_operations, self.log.queued());
        set(&metrics.log_index, self.log.last_index().unwrap_or(0));
        set(&metrics.applied_index, shared.applied().map_or(0, |id| id.index));
        // On a full disk, the history's writes wait in memory, and its index is not yet durable.
        if !self.reserve.has_backlog() {
            set(&metrics.history_durable_index, self.history.durable_index());
        }
        set(&metrics.snapshot_bytes, self.machine.snapshot_bytes());
        set(&metrics.snapshot_index, self.machine.snapshot_index().unwrap_or(0));
        set(&metrics.history_max_bytes, self.history.max_bytes().unwrap_or(0));
        set(&metrics.history_reserve_records, self.history.reserved());
        let since_ms = date_of(self.history.complete_since_ms()).min(runtime::wall_clock_ms());
        if since_ms > 0 {
            let since = metrics.history_complete_since.with_label_values::<&str>(&[]);
            set(&since, since_ms.div_ceil(1_000));
        }
        if let Ok(records) = self.history.len() {
            set(&metrics.history_records, records);
        }
    }

    fn update_raft(&self) {
        let raft = self.replica.raft.metrics().borrow_watched().clone();
        self.metrics.term.set(raft.current_term as i64);
        let oldest = self.hub.oldest(&self.replica.shared.table.read());
        // `None` means that this node does not lead.
        let Some(oldest) = oldest else { return self.metrics.leader.clear() };
        self.metrics.leader.set_gate(&self.batcher.status());
        let newest = raft.last_log_index.unwrap_or(0);
        let others = raft.replication.iter().flatten().filter(|(id, _)| **id != raft.id);
        let is_new_leader = self.replica.leader_age().is_some_and(|age| age < LOGS_KNOWN_WITHIN);
        let known = others.filter(|(_, matched)| matched.is_some() || !is_new_leader);
        let lags = known.map(|(id, matched)| {
            (id.to_string(), newest.saturating_sub(matched.map_or(0, |entry| entry.index)))
        });
        self.metrics.leader.set(oldest.ticket, oldest.grant, &lags.collect());
    }
}
