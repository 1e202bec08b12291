//! Scheduled jobs. A *job* is a lock whose last runs the service remembers, and a *run* is a grant
//! whose acquire had the field `job`. `GET /v1/jobs` lists them, and `DELETE /v1/jobs` forgets one.

use crate::api::history::EndedHow;
use crate::api::parse::{Field, Kind, given, text};
use crate::api::release::WorkOutcome;
use crate::api::schema;
use crate::api::time::Time;
use jiff::SignedDuration;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// The run of a scheduled job that an acquire is for. The acquire is refused with `held` and the
/// reason `already_ran` if it would repeat one of the job's last 20 runs.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct RunRequest<'a> {
    /// The time when the run was due, by the caller's clock. Send the same value in every retry.
    #[serde(borrow, default, deserialize_with = "text", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String", extend("format" = "date-time"))]
    pub due_at: Option<Cow<'a, str>>,
    /// The least time between this run and another, in milliseconds. It applies to their `due_at`,
    /// and to their grants by the service's clock. Default: 0.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "u64", range(max = RunRequest::DURATION_MS_MAX))]
    pub at_least_ms: Option<u64>,
    /// The name of the period that the run is for, such as `2027-01-08`: 1 to 64 bytes. Each period
    /// runs only once.
    #[serde(borrow, default, deserialize_with = "text", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::period")]
    pub period: Option<Cow<'a, str>>,
    /// Whether only runs that have succeeded count, so that a failed or lost run may be repeated.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub until_success: bool,
    /// The time from the start of the last success until the job is overdue, in milliseconds.
    /// Default: the job's previous value, if it has one.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "u64", range(min = 1, max = RunRequest::DURATION_MS_MAX))]
    pub alert_after_ms: Option<u64>,
}

impl RunRequest<'_> {
    /// The longest `at_least_ms` and `alert_after_ms`: 400 days.
    pub const DURATION_MS_MAX: u64 = 400 * 24 * 3_600_000;

    pub(crate) const FIELDS: &'static [Field] = &[
        Field::optional("due_at", Kind::Text),
        Field::optional("at_least_ms", Kind::Count),
        Field::optional("period", Kind::Text),
        Field::optional("until_success", Kind::Flag),
        Field::optional("alert_after_ms", Kind::Count),
    ];
}

/// A scheduled job with its last runs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Job<'a> {
    /// The name of the job's lock.
    pub resource: Cow<'a, str>,
    /// The state of the job.
    pub state: JobState,
    /// The time from the start of a success until the job is overdue, in milliseconds. Absent if no
    /// run has asked for an alert.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub alert_after_ms: Option<u64>,
    /// The time from which the job is overdue. Absent if no run has asked for an alert.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub overdue_at: Option<Time>,
    /// The time when the last run that succeeded has ended. Absent if none has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_success_at: Option<Time>,
    /// The time when the last run that failed or was lost has ended. Absent if none has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_failure_at: Option<Time>,
    /// The live run, if there is one, and the last 20 that have ended. The newest is first.
    pub runs: Vec<Run<'a>>,
}

words! {
    /// The state of a job.
    JobState {
        /// No run that began within `alert_after_ms` has succeeded, whatever else is true.
        Overdue = "overdue",
        /// The last run has failed, or was lost: its grant ended without a release.
        Failed = "failed",
        /// A run holds the lock.
        Running = "running",
        /// The job has no run, or the last one was released without an outcome.
        Unknown = "unknown",
        /// The last run has succeeded.
        Ok = "ok",
    }
}

/// One run of a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Run<'a> {
    /// The fencing token of the run's grant.
    #[schemars(schema_with = "schema::token")]
    pub token: u64,
    /// The client id of the holder.
    pub client_id: Cow<'a, str>,
    /// The time when the run was due, by the caller's clock, if it said so.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub due_at: Option<Time>,
    /// The period that the run was for, if it named one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub period: Option<Cow<'a, str>>,
    /// The least time between this run and another, in milliseconds.
    pub at_least_ms: u64,
    /// The time when the lock was granted.
    pub granted_at: Time,
    /// The time when the grant ended. Absent while it is live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<Time>,
    /// The reason why the grant ended. Absent while it is live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub how: Option<EndedHow>,
    /// The outcome of the work. Absent unless the release gave one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcome: Option<WorkOutcome>,
    /// The exit code of the work. Absent unless the release gave one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<u8>,
}

/// The state of a run, which follows from its `how` and its `outcome`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RunState {
    /// It holds the lock.
    Running,
    /// It was released as `succeeded`.
    Succeeded,
    /// It was released as `failed`.
    Failed,
    /// Its grant has ended without a release.
    Lost,
    /// It was released without an outcome.
    Unknown,
}

impl Run<'_> {
    /// The state of the run.
    #[must_use]
    pub fn state(&self) -> RunState {
        match (self.how, self.outcome) {
            (None, _) => RunState::Running,
            (_, Some(WorkOutcome::Succeeded)) => RunState::Succeeded,
            (_, Some(WorkOutcome::Failed)) => RunState::Failed,
            (Some(EndedHow::Released), None) => RunState::Unknown,
            (Some(_), None) => RunState::Lost,
        }
    }

    /// The sign that stands for the run's state in a strip of runs.
    #[must_use]
    pub fn sign(&self) -> char {
        match self.state() {
            RunState::Running => '>',
            RunState::Succeeded => '+',
            RunState::Failed => 'x',
            RunState::Lost => '?',
            RunState::Unknown => '.',
        }
    }

    /// Continues the sentence "the run", as in `failed with exit code 3`.
    #[must_use]
    pub fn result(&self) -> String {
        match (self.how, self.outcome) {
            (None, _) => "is still running".to_owned(),
            (_, Some(outcome)) => outcome.describe(self.exit_code),
            (Some(EndedHow::Released), None) => "was released without an outcome".to_owned(),
            (Some(how), None) => format!("was lost ({how})"),
        }
    }

    /// A clause that says who began the run and when, with its period and its at-least time.
    #[must_use]
    pub fn beginning(&self) -> String {
        let mut text = format!("{} began it at {}", self.client_id, self.granted_at);
        text.extend(self.period.as_ref().map(|period| format!(" for the period `{period}`")));
        if self.at_least_ms > 0 {
            let length = SignedDuration::from_millis(self.at_least_ms.cast_signed());
            text +=
                &format!(", with an at-least time of {length:#} (until {})", self.at_least_end());
        }
        text
    }

    /// How long the run took, or has taken until `now`.
    #[must_use]
    pub fn took_ms(&self, now: Time) -> u64 {
        self.ended_at.unwrap_or(now).0.saturating_sub(self.granted_at.0)
    }

    /// The end of the run's at-least time, if that time is running at `now`.
    #[must_use]
    pub fn refuses_until(&self, now: Time) -> Option<Time> {
        (self.granted_at.0.abs_diff(now.0) < self.at_least_ms).then(|| self.at_least_end())
    }

    fn at_least_end(&self) -> Time {
        Time(self.granted_at.0.saturating_add(self.at_least_ms))
    }
}

/// The confirmation that a job is forgotten.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct JobForgotten<'a> {
    /// The name of the job's lock.
    pub resource: Cow<'a, str>,
    /// Whether the job is forgotten, which is always true.
    pub forgotten: bool,
}
