//! `GET /v1/performance`: how long requests took and how many locks were in use, over all nodes.
//!
//! The statistics cover a [`Window`], a period that is divided into equal time *steps*, and each
//! series has one value for each step. The other routes for statistics use the same type. If the
//! leader crashes, the statistics that it had not yet saved are lost. The rates of a window
//! therefore divide by the *recorded* time, which leaves out those gaps.
//!
//! An *election* is usually a lock with which an application chooses its own leader, and its
//! waiters are *standbys*. They hold and wait for long by design, so most figures leave them out.
//! Only in a [`Change`] does the word mean Raft's election. A domain's *hold target* is the hold
//! time above which the number of its holders is limited.

use crate::api::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Latency and load in a window of time.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Performance {
    /// The period and the nodes that the statistics cover.
    pub window: Window,
    /// The latency of granted acquires, from receipt to response, without time in the queue.
    pub acquire: Timing,
    /// The latency of successful releases, from receipt to response.
    pub release: Timing,
    /// The latency of successful renewals and keep-alives, from receipt to response.
    pub renew: Timing,
    /// The time spent in lock queues, recorded when a waiter leaves its queue. A wait that spans
    /// several requests counts once. Standbys in an election are not counted.
    pub wait: Timing,
    /// The hold times of released grants, recorded at their release. Elections are not counted.
    pub hold: Timing,
    /// The number of holders in each time step, added up over its seconds and without elections.
    /// Divide it by the step's length in seconds to get the mean number of holders.
    pub holder_seconds: Vec<u64>,
    /// The mean limit on a domain's holders in each time step; `null` where its hold target has not
    /// limited them. Without a `domain`, it is the mean over the domains that were limited.
    pub holders_limit: Vec<Option<u64>>,
    /// The latency of each processing stage, in the order of processing. It always covers all
    /// domains.
    pub stages: Vec<StageTiming>,
    /// The latency of each domain with requests, most acquires first.
    pub domains: Vec<DomainTiming>,
    /// The peak number of locks held or waited for in each time step, over all domains; `null` if
    /// unknown.
    pub locks: Vec<Option<u64>>,
    /// The peak number of waiters in each time step, over all domains and without standbys; `null`
    /// if unknown.
    pub waiters: Vec<Option<u64>>,
    /// The number of grants that expired in each time step.
    pub expired: Vec<u64>,
}

/// A period, divided into equal time steps, oldest first. The steps reach back at most to the
/// start of the journal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Window {
    /// The start of the first step.
    pub from: Time,
    /// The end of the last step, or the present if that step is still running.
    pub to: Time,
    /// The length of a time step, in milliseconds.
    pub step_ms: u64,
    /// The number of steps.
    pub steps: usize,
    /// The ids of the members that reported.
    pub nodes: Vec<u64>,
    /// The ids of the members that did not report. What they have recorded since they last shared
    /// their statistics may be missing. A busy member shares them every 5 s, and an idle one every
    /// minute.
    pub missing_nodes: Vec<u64>,
    /// Whether more than 32 domains had requests or holders, so that some are counted, wholly or in
    /// part, in the row without a domain.
    pub domains_capped: bool,
    /// The time in each step for which the leader's statistics are lost, in milliseconds. Requests
    /// served in that time are not counted. Absent if nothing is lost.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lost_ms: Vec<u64>,
    /// The node starts, elections and binding changes in the period, oldest first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<Change>,
}

/// A change in the cluster that may explain a shift in the statistics.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "WindowChange")]
pub struct Change {
    /// The time of the change, accurate to about a second.
    pub at: Time,
    /// The kind of change.
    pub kind: ChangeKind,
    /// The id of the node, or the name of the binding.
    pub name: String,
}

words! {
    /// The kind of a change in the cluster.
    ChangeKind {
        /// A node started.
        Start = "start",
        /// A node became the leader.
        Election = "election",
        /// A binding was changed or deleted.
        Binding = "binding",
    }
}

impl Window {
    /// The window of a request without `window_ms`.
    pub const DEFAULT_MS: u64 = 300_000;
    /// The shortest `window_ms`.
    pub const MIN_MS: u64 = 10_000;
    /// The longest `window_ms` of `/v1/gate`. The other routes reach back a week.
    pub const MAX_MS: u64 = 3_600_000;
    /// The most entries of one kind in `changes`. A chart has about as many steps, so it could not
    /// show more.
    pub const CHANGES_MAX: usize = 64;

    /// The start of each step.
    pub fn times(&self) -> impl Iterator<Item = Time> {
        (0..self.steps as u64).map(|step| Time(self.from.0 + step * self.step_ms))
    }

    /// The total time in this window for which the leader's statistics are lost, in milliseconds.
    #[must_use]
    pub fn lost_total_ms(&self) -> u64 {
        self.lost_ms.iter().fold(0, |sum, ms| sum.saturating_add(*ms))
    }

    /// Whether the leader's statistics cover all of this step.
    #[must_use]
    pub fn is_whole(&self, step: usize) -> bool {
        self.lost_ms.get(step).is_none_or(|ms| *ms == 0)
    }

    /// The rate per second of `count` requests in the window's recorded time.
    #[must_use]
    pub fn per_second(&self, count: u64) -> f64 {
        count as f64 * 1e3 / self.recorded_ms().max(1) as f64
    }

    /// The rate per second of the sum of `counts` in the window's recorded time; `None` if no time
    /// is recorded.
    #[must_use]
    pub fn mean(&self, counts: &[u64]) -> Option<f64> {
        let sum = counts.iter().copied().fold(0, u64::saturating_add);
        (self.recorded_ms() > 0).then(|| self.per_second(sum))
    }

    /// The rate per second in each step, given its count, over the step's recorded time.
    ///
    /// Less than a second is too short to divide by. Such a step gets the rate over its full
    /// length, as in [`Self::rates_at_least`], or `None` if it has counted nothing.
    pub fn rates(&self, counts: impl IntoIterator<Item = u64>) -> Vec<Option<f64>> {
        let rate = |(step, (ms, count)): (usize, (u64, u64))| {
            let recorded_ms = ms.saturating_sub(self.lost_ms.get(step).copied().unwrap_or(0));
            let ms = if recorded_ms < 1_000 && count > 0 { ms } else { recorded_ms };
            (ms >= 1_000).then(|| count as f64 * 1e3 / ms as f64)
        };
        self.spans().zip(counts).enumerate().map(rate).collect()
    }

    /// The rate per second in each step, given its count, over the step's full length. This is a
    /// lower bound if a part of the step is lost. It suits refusals, which followers count even
    /// while the leader's record is lost.
    ///
    /// The rate is `None` for a step of less than a second, and for an incomplete step that has
    /// counted nothing.
    pub fn rates_at_least(&self, counts: impl IntoIterator<Item = u64>) -> Vec<Option<f64>> {
        let rate = |(step, (ms, count))| {
            let is_known = count > 0 || self.is_whole(step);
            (ms >= 1_000 && is_known).then(|| count as f64 * 1e3 / ms as f64)
        };
        self.spans().zip(counts).enumerate().map(rate).collect()
    }

    fn recorded_ms(&self) -> u64 {
        self.to.0.saturating_sub(self.from.0).saturating_sub(self.lost_total_ms())
    }

    /// The length of each step in milliseconds. The last step is shorter while it is still running.
    fn spans(&self) -> impl Iterator<Item = u64> {
        self.times().map(|start| self.to.0.saturating_sub(start.0).min(self.step_ms))
    }
}

/// Durations in microseconds, exact to about 3 %. Without samples there are no percentiles.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Percentiles {
    /// The number of samples.
    pub count: u64,
    /// The median, in microseconds. Absent without samples.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub p50_us: Option<u64>,
    /// The 99th percentile, in microseconds. Absent without samples.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub p99_us: Option<u64>,
    /// The 99.9th percentile, in microseconds. Absent without samples.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub p999_us: Option<u64>,
}

/// The latency percentiles of one kind of operation. Each operation of a batch counts, with the
/// duration of the batch.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Timing {
    /// The percentiles over the whole period.
    pub total: Percentiles,
    /// The percentiles of each time step.
    pub points: Vec<Percentiles>,
}

words! {
    /// A stage in the processing of a request. Stages overlap, so they do not add up.
    Stage {
        /// The policies evaluate one acquire or renewal.
        Policy = "policy",
        /// One command waits on the leader for its log entry.
        Propose = "propose",
        /// A node, leader or not, syncs one group of log entries to its disk.
        Fsync = "fsync",
        /// One log entry, from its proposal until the leader begins to apply it. Includes fsync.
        Quorum = "quorum",
        /// The leader applies one log entry to the locks.
        Apply = "apply",
    }
}

impl Stage {
    /// All stages, in the order of a request.
    pub const ALL: &'static [Self] =
        &[Self::Policy, Self::Propose, Self::Fsync, Self::Quorum, Self::Apply];
}

/// The durations of one stage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct StageTiming {
    /// The processing stage.
    pub stage: Stage,
    /// The percentiles over the whole period.
    pub total: Percentiles,
    /// The percentiles over time, with one entry for each time step. Present only if the query
    /// parameter `stage` names this stage, or is `all`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub points: Vec<Percentiles>,
}

/// The durations of one domain in the whole window.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DomainTiming {
    /// The name of the domain. Absent in the row that sums up keep-alives and the domains beyond
    /// the limit of 32.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub domain: Option<String>,
    /// The latency of granted acquires, from receipt to response, without time in the queue.
    pub acquire: Percentiles,
    /// The latency of successful releases, from receipt to response.
    pub release: Percentiles,
    /// The latency of successful renewals, from receipt to response.
    pub renew: Percentiles,
    /// The time spent in lock queues.
    pub wait: Percentiles,
    /// The hold times of released grants, without elections.
    pub hold: Percentiles,
    /// The mean limit on the domain's holders. Absent if its hold target has not limited them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holders_limit: Option<u64>,
}
