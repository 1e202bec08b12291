//! The node's Prometheus metrics, with their names and help texts. The macro `declare_metrics!`
//! makes a field and its registration from each row.
//!
//! The durations of a command's stages in the Raft log also go to an observer ([`Stages`]), from
//! which the statistics crate computes the dashboard's percentiles.

mod leader;
mod locks;

pub(crate) use locks::LockEvents;
pub use locks::{EndedWait, Ending};

use crate::runtime;
use crate::status::RaftState;
use leader::LeaderGauges;
use leasehold_util::declare_metrics;
use leasehold_util::metrics::Maker;
use parking_lot::Mutex;
use prometheus::{
    Histogram, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Registry, exponential_buckets,
};
use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// A stage on a command's way through the Raft log, whose duration is measured.
#[derive(Debug, Clone, Copy)]
pub enum LogStage {
    /// The wait of one command in the leader's queue, until it joins a batch (one log entry).
    Propose,
    /// One sync of this node's log.
    Fsync,
    /// The time from handing one of this node's batches to Raft until the node begins to apply it.
    Quorum,
    /// The time to apply one of this node's batches, until its requests are woken.
    Apply,
}

type Observer = Box<dyn Fn(LogStage, Duration) + Send + Sync>;

/// Passes the durations of stages to their observer, once there is one.
#[derive(Clone, Default)]
pub(crate) struct Stages(pub(crate) Arc<OnceLock<Observer>>);

impl Stages {
    pub(crate) fn record(&self, stage: LogStage, took: Duration) {
        if let Some(observer) = self.0.get() {
            observer(stage, took);
        }
    }
}

impl std::fmt::Debug for Stages {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Stages")
    }
}

declare_metrics! {
    /// The node's metrics. Cheap to clone.
    #[derive(Debug, Clone)]
    pub struct Metrics {
        pub(crate) stages: Stages = part(|_| Ok(Stages::default())),
        pub(crate) events: LockEvents = part(LockEvents::new),
        pub(crate) leader: LeaderGauges = part(LeaderGauges::register),
        pub(crate) term: IntGauge = gauge("leasehold_term", "This node's Raft term"),
        pub(crate) queued: Histogram = histogram("leasehold_propose_queue_seconds",
            "Time that a command waits before it joins a batch", &seconds()?),
        pub(crate) committed: Histogram = histogram("leasehold_commit_seconds",
            "Time from forming a batch to applying it", &seconds()?),
        pub(crate) batch_commands: Histogram = histogram("leasehold_batch_commands",
            "Commands in a batch", &counts()?),
        pub(crate) log_queue: Histogram = histogram("leasehold_log_queue_seconds",
            "Time that the oldest write in a group of log writes was queued", &seconds()?),
        pub(crate) log_write: Histogram = histogram("leasehold_log_write_seconds",
            "Time to encode and insert a group of log writes", &seconds()?),
        pub(crate) sync: Histogram = histogram("leasehold_log_sync_seconds",
            "Time to sync a group of log writes to disk", &seconds()?),
        pub(crate) sync_entries: Histogram = histogram("leasehold_log_sync_entries",
            "Log entries made durable together", &counts()?),
        pub(crate) log_bytes: IntCounter = counter("leasehold_log_written_bytes_total",
            "Bytes of log entries written"),
        pub(crate) expired: IntCounter = counter("leasehold_leases_expired_total",
            "Leases whose deadline passed"),
        pub(crate) passed_on: IntCounter = counter("leasehold_grants_passed_on_total",
            "Grants that went to the next waiter because their client never received or confirmed \
             them"),
        pub(crate) renewals: IntCounter = counter("leasehold_renewals_total",
            "Renewals that needed no log entry"),
        pub(crate) leader_changes: IntCounter = counter("leasehold_leader_changes_total",
            "Times that this node became the leader"),
        pub(crate) step_downs: IntCounter = counter("leasehold_leader_step_downs_total",
            "Times that this node stepped down because no quorum was reachable"),
        pub(crate) passed_on_bytes: IntGauge = gauge("leasehold_peer_request_bytes",
            "Bytes of in-flight requests that other nodes have forwarded"),
        pub(crate) outage_seconds: prometheus::Counter = counter("leasehold_outage_seconds_total",
            "Time added to every lease because the service was unavailable"),
        pub(crate) refusals: IntCounterVec = counters_by("leasehold_bound_refusals_total",
            "Refusals at a limit. The value audit counts refused changes that were left out of \
             the audit log", "bound", BOUNDS),
        pub(crate) digests_compared: IntCounter = counter("leasehold_digests_compared_total",
            "State digests that matched those of the other nodes"),
        pub(crate) diverged: IntGauge = gauge("leasehold_state_diverged",
            "1 if this node's state has diverged from the others, which stops the node"),
        pub(crate) leading: IntGauge = gauge("leasehold_leading", "1 while this node leads"),
        pub(crate) locks: IntGauge = gauge("leasehold_locks", "Resources held or waited for"),
        pub(crate) grants: IntGauge = gauge("leasehold_grants", "Live grants"),
        pub(crate) waiters: IntGauge = gauge("leasehold_waiters", "Waiters in queues"),
        pub(crate) leases: IntGauge = gauge("leasehold_leases", "Live leases"),
        pub(crate) clients: IntGauge = gauge("leasehold_clients",
            "Clients with a lease, ticket or remembered request"),
        pub(crate) remembered: IntGauge = gauge("leasehold_remembered_requests",
            "Ended requests and leases remembered to recognise retries"),
        pub(crate) metadata_bytes: IntGauge = gauge("leasehold_metadata_bytes",
            "Total size of client metadata"),
        pub(crate) proposals: IntGauge = gauge("leasehold_propose_queue_commands",
            "Commands that wait for a batch"),
        pub(crate) history_records: IntGauge = gauge("leasehold_history_records",
            "Ended grants on record"),
        pub(crate) history_reserve_records: IntGauge = gauge("leasehold_history_reserve_records",
            "Ended grants in the history's reserve"),
        pub(crate) history_complete_since: IntGaugeVec = gauges(
            "leasehold_history_complete_since_timestamp_seconds",
            "Time since which every ended grant is on record; absent until one is missing", &[]),
        pub(crate) history_max_bytes: IntGauge = gauge("leasehold_history_max_bytes",
            "Disk budget for ended grants and events; 0 without one"),
        pub(crate) snapshot_bytes: IntGauge = gauge("leasehold_snapshot_bytes",
            "Size of the newest snapshot"),
        pub(crate) snapshot_index: IntGauge = gauge("leasehold_snapshot_index",
            "Last log entry in the newest snapshot"),
        pub(crate) storage_file_bytes: IntGaugeVec = gauges("leasehold_storage_file_bytes",
            "Size of a data file", &["file"]),
        pub(crate) storage_size_bytes: IntGauge = gauge("leasehold_storage_size_bytes",
            "Size of the data volume"),
        pub(crate) storage_full: IntGauge = gauge("leasehold_storage_full",
            "1 while only the reserve of disk space is left"),
        pub(crate) storage_free_bytes: IntGauge = gauge("leasehold_storage_free_bytes",
            "Free space on the data volume"),
        pub(crate) log_queue_operations: IntGauge = gauge("leasehold_log_queue_operations",
            "Log writes that have not begun"),
        pub(crate) log_index: IntGauge = gauge("leasehold_log_index", "Newest log entry"),
        pub(crate) applied_index: IntGauge = gauge("leasehold_applied_index",
            "Newest applied log entry"),
        pub(crate) history_durable_index: IntGauge = gauge("leasehold_history_durable_index",
            "Log entry up to which the history is durable"),
        voters: IntGauge = gauge("leasehold_voters", "Members that count for a quorum"),
        learners: IntGauge = gauge("leasehold_learners", "Members without a vote"),
        role: IntGaugeVec = gauges("leasehold_role", "1 for this node's current Raft role", &["role"]),
        answered_at: IntGaugeVec = gauges("leasehold_member_answered_timestamp_seconds",
            "When another member last answered. Both labels hold its id; on first use", &["member", "node"]),
        // The ids of the members that `unreachable` counts.
        silent: Arc<Mutex<Vec<u64>>> = part(|_| Ok(Arc::default())),
        unreachable: IntGauge = gauge("leasehold_members_unreachable",
            "Other members that did not respond to the last status request"),
        pub(crate) command_version: IntGauge = gauge("leasehold_command_version",
            "Highest command version that this node supports"),
        pub(crate) command_level: IntGauge = gauge("leasehold_command_level",
            "Command version that the cluster uses, which every member supports"),
    }
}

/// The buckets for durations: 50 µs to 13 s, which covers both a fast disk and a failing one.
fn seconds() -> prometheus::Result<Vec<f64>> {
    exponential_buckets(0.000_05, 2.0, 19)
}

fn counts() -> prometheus::Result<Vec<f64>> {
    exponential_buckets(1.0, 2.0, 10)
}

/// The values of the `role` label.
const ROLES: [(RaftState, &str); 5] = [
    (RaftState::Learner, "learner"),
    (RaftState::Follower, "follower"),
    (RaftState::Candidate, "candidate"),
    (RaftState::Leader, "leader"),
    (RaftState::Stopped, "stopped"),
];

/// The values of the `bound` label.
pub(crate) const BOUNDS: [&str; 18] = [
    "queue",
    "client_waiters",
    "client_grants",
    "team",
    "audit",
    "waiters",
    "grants",
    "leases",
    "lease_grants",
    "metadata",
    "memory",
    "jobs",
    "tokens",
    "domains",
    "catalog",
    "proposals",
    "passed_on",
    "storage",
];

impl Metrics {
    /// Creates the metrics, and registers them in `registry`.
    pub fn new(registry: &Registry) -> Result<Self, prometheus::Error> {
        let metrics = Self::register(Maker(registry))?;
        for (_, role) in ROLES {
            metrics.role.with_label_values(&[role]);
        }
        Ok(metrics)
    }

    /// Counts a refusal at one of [`BOUNDS`].
    pub(crate) fn count_refusal(&self, bound: &str) {
        self.refusals.with_label_values(&[bound]).inc();
    }

    pub(crate) fn set_members(&self, voters: usize, learners: usize, state: RaftState) {
        self.voters.set(voters as i64);
        self.learners.set(learners as i64);
        for (one, role) in ROLES {
            self.role.with_label_values(&[role]).set(i64::from(one == state));
        }
    }

    /// Records which members replied to the last status request.
    pub(crate) fn set_reachable(&self, members: &BTreeMap<u64, bool>) {
        let now = i64::try_from(runtime::wall_clock_ms() / 1_000).unwrap_or(i64::MAX);
        for (id, _) in members.iter().filter(|(_, answered)| **answered) {
            self.answered_at.with_label_values(&[&id.to_string(); 2]).set(now);
        }
        let silent = members.iter().filter(|(_, answered)| !**answered);
        let silent: Vec<u64> = silent.map(|(id, _)| *id).collect();
        self.unreachable.set(silent.len() as i64);
        *self.silent.lock() = silent;
    }

    pub(crate) fn silent_members(&self) -> Vec<u64> {
        self.silent.lock().clone()
    }

    /// Drops the series of a former member.
    pub(crate) fn forget_member(&self, id: u64) {
        // Fails only if there is no such series.
        let _ = self.answered_at.remove_label_values(&[&id.to_string(); 2]);
    }
}
