//! The node's metrics, with their names and help texts.

mod leader;
mod locks;

pub(crate) use locks::LockEvents;

use crate::runtime;
use crate::status::RaftState;
use leader::LeaderGauges;
use leasehold_util::metrics::Maker;
use prometheus::{
    Histogram, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Registry, exponential_buckets,
};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

/// A part of a command's way through the log.
#[derive(Debug, Clone, Copy)]
pub enum LogStage {
    /// One command, from the queue of proposals into a batch.
    Propose,
    /// One sync of this node's log.
    Fsync,
    /// One batch of this node, from its hand-over to Raft to the start of its apply step.
    Quorum,
    /// That apply step, until its requests are woken.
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

/// The node's metrics. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Metrics {
    pub(crate) stages: Stages,
    pub(crate) events: LockEvents,
    pub(crate) leader: LeaderGauges,
    pub(crate) term: IntGauge,
    pub(crate) queued: Histogram,
    pub(crate) committed: Histogram,
    pub(crate) batch_commands: Histogram,
    pub(crate) log_queue: Histogram,
    pub(crate) log_write: Histogram,
    pub(crate) sync: Histogram,
    pub(crate) sync_entries: Histogram,
    pub(crate) log_bytes: IntCounter,
    pub(crate) expired: IntCounter,
    pub(crate) passed_on: IntCounter,
    pub(crate) renewals: IntCounter,
    pub(crate) leader_changes: IntCounter,
    pub(crate) step_downs: IntCounter,
    pub(crate) passed_on_bytes: IntGauge,
    pub(crate) outage_seconds: prometheus::Counter,
    pub(crate) refusals: IntCounterVec,
    pub(crate) digests_compared: IntCounter,
    pub(crate) diverged: IntGauge,
    pub(crate) leading: IntGauge,
    pub(crate) locks: IntGauge,
    pub(crate) grants: IntGauge,
    pub(crate) waiters: IntGauge,
    pub(crate) leases: IntGauge,
    pub(crate) clients: IntGauge,
    pub(crate) remembered: IntGauge,
    pub(crate) metadata_bytes: IntGauge,
    pub(crate) proposals: IntGauge,
    pub(crate) history_records: IntGauge,
    pub(crate) snapshot_bytes: IntGauge,
    pub(crate) snapshot_index: IntGauge,
    pub(crate) storage_file_bytes: IntGaugeVec,
    pub(crate) storage_size_bytes: IntGauge,
    pub(crate) storage_full: IntGauge,
    pub(crate) storage_free_bytes: IntGauge,
    pub(crate) log_queue_operations: IntGauge,
    pub(crate) log_index: IntGauge,
    pub(crate) applied_index: IntGauge,
    pub(crate) history_durable_index: IntGauge,
    voters: IntGauge,
    learners: IntGauge,
    role: IntGaugeVec,
    answered_at: IntGaugeVec,
    unreachable: IntGauge,
    pub(crate) command_version: IntGauge,
    pub(crate) command_level: IntGauge,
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
pub(crate) const BOUNDS: [&str; 14] = [
    "queue",
    "client_waiters",
    "client_grants",
    "waiters",
    "grants",
    "leases",
    "lease_grants",
    "metadata",
    "tokens",
    "domains",
    "catalog",
    "proposals",
    "passed_on",
    "storage",
];

impl Metrics {
    /// Makes and registers them.
    pub fn new(registry: &Registry) -> Result<Self, prometheus::Error> {
        let make = Maker(registry);
        // 50 µs to 13 s: from a fast disk to a failing one.
        let seconds =
            |name, help| make.histogram(name, help, &exponential_buckets(0.000_05, 2.0, 19)?);
        let counts = |name, help| make.histogram(name, help, &exponential_buckets(1.0, 2.0, 10)?);
        let metrics = Self {
            stages: Stages::default(),
            events: LockEvents::new(make)?,
            leader: LeaderGauges::new(make)?,
            term: make.gauge("leasehold_term", "This node's Raft term")?,
            queued: seconds("leasehold_propose_queue_seconds", "From queued to cut into a batch")?,
            committed: seconds("leasehold_commit_seconds", "From cut to applied, a batch")?,
            batch_commands: counts("leasehold_batch_commands", "Commands in a batch")?,
            log_queue: seconds(
                "leasehold_log_queue_seconds",
                "Oldest write of a group, before it is begun",
            )?,
            log_write: seconds(
                "leasehold_log_write_seconds",
                "Encoding and inserting a group of log writes",
            )?,
            sync: seconds("leasehold_log_sync_seconds", "Making a group of log writes durable")?,
            sync_entries: counts(
                "leasehold_log_sync_entries",
                "Log entries made durable together",
            )?,
            log_bytes: make
                .counter("leasehold_log_written_bytes_total", "Bytes of log entries written")?,
            expired: make
                .counter("leasehold_leases_expired_total", "Leases whose deadline passed")?,
            passed_on: make.counter(
                "leasehold_grants_passed_on_total",
                "Grants that nobody claimed; see leasehold_grants_ended_total",
            )?,
            renewals: make.counter(
                "leasehold_renewals_total",
                "Renewals that needed no log entry; leasehold_operation_seconds counts all",
            )?,
            digests_compared: make.counter(
                "leasehold_digests_compared_total",
                "Digests of the state that were as those of the other nodes",
            )?,
            diverged: make.gauge(
                "leasehold_state_diverged",
                "1 if the state of this node is not that of the others, and it stops",
            )?,
            leader_changes: make
                .counter("leasehold_leader_changes_total", "Times that this node took over")?,
            step_downs: make.counter(
                "leasehold_leader_step_downs_total",
                "Times that this node gave up leading because no quorum answered",
            )?,
            passed_on_bytes: make.gauge(
                "leasehold_peer_request_bytes",
                "Bytes of requests that other nodes pass on, arriving or being answered",
            )?,
            outage_seconds: make
                .counter("leasehold_outage_seconds_total", "Time added to every deadline")?,
            refusals: make.counters_by(
                "leasehold_bound_refusals_total",
                "Refusals at a bound",
                "bound",
                BOUNDS,
            )?,
            leading: make.gauge("leasehold_leading", "1 while this node leads")?,
            locks: make.gauge("leasehold_locks", "Resources held or waited for")?,
            grants: make.gauge("leasehold_grants", "Live grants")?,
            waiters: make.gauge("leasehold_waiters", "Tickets in queues")?,
            leases: make.gauge("leasehold_leases", "Live leases")?,
            clients: make
                .gauge("leasehold_clients", "Clients with a lease, ticket or remembered request")?,
            remembered: make.gauge(
                "leasehold_remembered_requests",
                "Ended requests and leases remembered; see leasehold_bound_used",
            )?,
            metadata_bytes: make.gauge(
                "leasehold_metadata_bytes",
                "Metadata of clients in all; see leasehold_bound_used",
            )?,
            proposals: make
                .gauge("leasehold_propose_queue_commands", "Commands that wait for a batch")?,
            history_records: make.gauge(
                "leasehold_history_records",
                "Ended grants on record; see leasehold_bound_used",
            )?,
            snapshot_bytes: make
                .gauge("leasehold_snapshot_bytes", "Size of the newest snapshot")?,
            snapshot_index: make
                .gauge("leasehold_snapshot_index", "Last log entry in the newest snapshot")?,
            storage_file_bytes: make.gauges(
                "leasehold_storage_file_bytes",
                "Size of a data file",
                &["file"],
            )?,
            storage_size_bytes: make
                .gauge("leasehold_storage_size_bytes", "Size of the disk of the data")?,
            log_queue_operations: make
                .gauge("leasehold_log_queue_operations", "Log writes that have not begun")?,
            log_index: make.gauge("leasehold_log_index", "Newest log entry")?,
            applied_index: make.gauge("leasehold_applied_index", "Newest applied log entry")?,
            history_durable_index: make.gauge(
                "leasehold_history_durable_index",
                "Log entry up to which the history is durable",
            )?,
            command_version: make.gauge(
                "leasehold_command_version",
                "Highest version of commands that this node knows",
            )?,
            command_level: make.gauge(
                "leasehold_command_level",
                "Version of commands that the cluster uses, as every member knows it",
            )?,
            storage_free_bytes: make
                .gauge("leasehold_storage_free_bytes", "Free space on the disk of the data")?,
            storage_full: make.gauge(
                "leasehold_storage_full",
                "1 while only the reserve of disk space is left",
            )?,
            voters: make.gauge("leasehold_voters", "Members that count for a quorum")?,
            learners: make.gauge("leasehold_learners", "Members without a vote")?,
            role: make.gauges("leasehold_role", "1 for what this node is in Raft", &["role"])?,
            answered_at: make.gauges(
                "leasehold_member_answered_timestamp_seconds",
                "When another member last said how it is",
                &["node"],
            )?,
            unreachable: make.gauge(
                "leasehold_members_unreachable",
                "Other members that did not answer when they were last asked how they are",
            )?,
        };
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
    pub(crate) fn set_reachable(&self, members: &[(u64, bool)]) {
        let now = i64::try_from(runtime::wall_clock_ms() / 1_000).unwrap_or(i64::MAX);
        for (id, _) in members.iter().filter(|(_, answered)| *answered) {
            self.answered_at.with_label_values(&[&id.to_string()]).set(now);
        }
        let silent = members.iter().filter(|(_, answered)| !answered).count();
        self.unreachable.set(silent as i64);
    }

    pub(crate) fn members_unreachable(&self) -> u64 {
        u64::try_from(self.unreachable.get()).unwrap_or(0)
    }

    /// Drops the series of a former member.
    pub(crate) fn forget_member(&self, id: u64) {
        // Fails only if there is no such series.
        let _ = self.answered_at.remove_label_values(&[&id.to_string()]);
    }
}
