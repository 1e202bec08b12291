//! Jobs. A *job* is a lock whose last runs the table remembers, and a *run* is a grant whose
//! acquire had a [`RunRequest`].
//!
//! An acquire that does not wait is refused if it would repeat a run: see [`Job::repeated_by`].
//! Nobody holds the lock to pass the time, and no timer is involved, so a failover prolongs nothing.
//!
//! The times in a run are *dates*, read from a wall clock, and not stamps. After a clock was set
//! back, stamps advance at half speed, which would double every at-least time.
//!
//! | file | holds |
//! | --- | --- |
//! | this one | a job, its runs, and the rule |
//! | `change` | how grants, their ends and operators change a job |
//! | `store` | the indexes, and which jobs are kept |
//! | `list` | pages and totals |
//!
//! The order of fields is the stored format: see [`crate::stored`].

mod change;
mod list;
mod store;

pub use list::{JobFilter, JobView};
pub(crate) use store::Jobs;

use crate::command::{EndedHow, RunRequest, WorkOutcome};
use crate::ids::Token;
use crate::name::{ClientId, Period, Principal, ResourceName};
use serde::{Deserialize, Serialize};

/// How many ended runs a job remembers.
pub const RUNS_MAX: usize = 20;

/// A job and its last runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    /// The job's lock.
    pub resource: ResourceName,
    /// The principal that has pinned the job, or else that of the newest grant. The job counts
    /// against its team's quota.
    pub principal: Principal,
    /// Oldest first. Only the last can be live.
    pub runs: Vec<Run>,
    /// The date at which the last run that succeeded has ended, even if that run is forgotten.
    pub last_success_at_ms: Option<u64>,
    /// The same for the last run that failed or was lost.
    pub last_failure_at_ms: Option<u64>,
    /// `None` unless a run has asked for an alert.
    pub alert: Option<Alert>,
    /// The stamp at which the at-least time of the newest ended run is over.
    pub quiet_from_ms: u64,
    /// Whether a sweep has seen that stamp pass.
    pub is_quiet: bool,
}

/// When a job is overdue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Alert {
    /// The time from the start of a success until the job is overdue.
    pub after_ms: u64,
    /// The date from which the job is overdue.
    pub overdue_at_ms: u64,
}

/// One run of a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// The token of the run's grant.
    pub token: Token,
    /// The holder.
    pub client: ClientId,
    /// See [`RunRequest::due_at_ms`].
    pub due_at_ms: Option<u64>,
    /// See [`RunRequest::period`].
    pub period: Option<Period>,
    /// See [`RunRequest::at_least_ms`].
    pub at_least_ms: u64,
    /// See [`RunRequest::alert_after_ms`].
    pub alert_after_ms: Option<u64>,
    /// The longest TTL that the service and its policies allowed. The run refuses acquires that are
    /// not runs for no longer than this, so that it is no way around those limits.
    pub ttl_max_ms: u64,
    /// The date of the grant.
    pub granted_at_ms: u64,
    /// `None` while the run is live.
    pub end: Option<RunEnd>,
}

/// The end of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunEnd {
    /// The date of the end.
    pub at_ms: u64,
    /// How the grant has ended. Unless it was released, the run is *lost*.
    pub how: EndedHow,
    /// What the release has said, if anything.
    pub outcome: Option<WorkOutcome>,
}

/// The state of a job, in the order of a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum JobState {
    /// The date of its alert has passed, whatever else is true.
    Overdue,
    /// Its last run has failed or was lost.
    Failed,
    /// It has a live run.
    Running,
    /// It has no run, or its last run was released without an outcome.
    Unknown,
    /// Its last run has succeeded.
    Ok,
}

impl JobState {
    /// All states, in order.
    pub const ALL: [Self; 5] =
        [Self::Overdue, Self::Failed, Self::Running, Self::Unknown, Self::Ok];
}

impl Job {
    /// The run that an acquire would repeat at the date `now_ms`, if there is one. `asked` is
    /// `None` for an acquire that is not a run.
    ///
    /// An acquire repeats a run in any of these cases:
    ///
    /// 1. Both have the same period.
    /// 2. They were due less than the run's at-least time apart. Each machine is due by its own
    ///    clock, so this covers skewed clocks and delayed requests.
    /// 3. It is the newest run, and has begun less than its at-least time from now, by the
    ///    service's clock. This covers a caller whose clock is wrong.
    ///
    /// The differences are absolute, so a wrong date blocks only the dates near it.
    #[must_use]
    pub fn repeated_by(&self, asked: Option<&RunRequest>, now_ms: u64) -> Option<&Run> {
        let is_within = |run: &Run, ms| run.granted_at_ms.abs_diff(now_ms) < ms;
        let Some(asked) = asked else {
            let newest = self.runs.last();
            return newest.filter(|run| is_within(run, run.at_least_ms.min(run.ttl_max_ms)));
        };
        let counted = self.runs.iter().rev().filter(|it| !asked.until_success || it.is_good());
        let mut repeated = counted.enumerate().filter(|(age, run)| {
            let due = asked.due_at_ms.zip(run.due_at_ms);
            (asked.period.is_some() && asked.period == run.period)
                || due.is_some_and(|(own, its)| own.abs_diff(its) < run.at_least_ms)
                || (*age == 0 && is_within(run, run.at_least_ms))
        });
        repeated.next().map(|(_, run)| run)
    }

    /// The job's state at the date `now_ms`.
    #[must_use]
    pub fn state(&self, now_ms: u64) -> JobState {
        if self.alert.is_some_and(|alert| alert.overdue_at_ms <= now_ms) {
            return JobState::Overdue;
        }
        self.state_of_runs()
    }

    /// The job's state if it is not overdue.
    fn state_of_runs(&self) -> JobState {
        match self.runs.last() {
            Some(run) if run.end.is_none() => JobState::Running,
            Some(run) if run.is_good() => JobState::Ok,
            Some(run) if run.is_bad() => JobState::Failed,
            _ => JobState::Unknown,
        }
    }

    /// The run that holds the lock now.
    #[must_use]
    pub fn live_run(&self) -> Option<&Run> {
        self.runs.last().filter(|run| run.end.is_none())
    }

    /// The newest run that has ended.
    #[must_use]
    pub fn last_ended_run(&self) -> Option<&Run> {
        self.runs.iter().rfind(|run| run.end.is_some())
    }

    /// Whether the job is *pinned*: it has an alert or a period, so only an operator may forget it.
    #[must_use]
    pub fn is_pinned(&self) -> bool {
        self.alert.is_some() || self.runs.iter().any(|run| run.period.is_some())
    }
}

impl Run {
    /// Whether the run's holder has said that it succeeded.
    #[must_use]
    pub fn is_good(&self) -> bool {
        self.end.and_then(|end| end.outcome).is_some_and(|outcome| outcome.has_succeeded)
    }

    /// Whether the run has failed or was lost.
    #[must_use]
    pub fn is_bad(&self) -> bool {
        self.end.is_some_and(|RunEnd { how, outcome, .. }| {
            how != EndedHow::Released || outcome.is_some_and(|outcome| !outcome.has_succeeded)
        })
    }
}

impl RunRequest {
    /// Whether this run makes its job [pinned](Job::is_pinned).
    #[must_use]
    pub fn pins(&self) -> bool {
        self.period.is_some() || self.alert_after_ms.is_some()
    }
}
