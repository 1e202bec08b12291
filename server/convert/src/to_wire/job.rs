//! Converts jobs, their runs and the outcomes of work to their JSON types. The times in a job are
//! dates already, unlike the stamps of other records.

use super::history::ended_word;
use leasehold_core::command::WorkOutcome;
use leasehold_core::job::{JobState, JobView, Run};
use leasehold_wire::api::{self, Time};

/// Converts a job with its runs.
pub fn job(JobView { job, state }: &JobView) -> api::Job<'static> {
    api::Job {
        resource: job.resource.to_string().into(),
        state: self::state(*state),
        alert_after_ms: job.alert.map(|alert| alert.after_ms),
        overdue_at: job.alert.map(|alert| Time(alert.overdue_at_ms)),
        last_success_at: job.last_success_at_ms.map(Time),
        last_failure_at: job.last_failure_at_ms.map(Time),
        runs: job.runs.iter().rev().map(run).collect(),
    }
}

/// Converts the state of a job.
#[must_use]
pub fn state(state: JobState) -> api::JobState {
    match state {
        JobState::Overdue => api::JobState::Overdue,
        JobState::Failed => api::JobState::Failed,
        JobState::Running => api::JobState::Running,
        JobState::Unknown => api::JobState::Unknown,
        JobState::Ok => api::JobState::Ok,
    }
}

/// Converts a run.
#[must_use]
pub fn run(run: &Run) -> api::Run<'static> {
    let (outcome, exit_code) = outcome(run.end.and_then(|end| end.outcome));
    api::Run {
        token: run.token.0,
        client_id: run.client.to_string().into(),
        due_at: run.due_at_ms.map(Time),
        period: run.period.as_ref().map(|period| period.to_string().into()),
        at_least_ms: run.at_least_ms,
        granted_at: Time(run.granted_at_ms),
        ended_at: run.end.map(|end| Time(end.at_ms)),
        how: run.end.map(|end| ended_word(end.how)),
        outcome,
        exit_code,
    }
}

/// The fields `outcome` and `exit_code`.
pub(super) fn outcome(outcome: Option<WorkOutcome>) -> (Option<api::WorkOutcome>, Option<u8>) {
    let word = outcome.map(|outcome| match outcome.has_succeeded {
        true => api::WorkOutcome::Succeeded,
        false => api::WorkOutcome::Failed,
    });
    (word, outcome.and_then(|outcome| outcome.exit_code))
}
