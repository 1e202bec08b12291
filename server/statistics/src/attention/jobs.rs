//! The concerns about scheduled jobs. A job is *troubled* if it is overdue, or if its last run has
//! failed or was lost within a day.
//!
//! Each concern names only one job, because the journal shows its text to that job's team.

use super::concerns::roughly;
use crate::health::shorten;
use leasehold_convert::to_wire;
use leasehold_core::job::{Job, JobState, JobView, Run};
use leasehold_wire::api::{About, Concern, Severity};

/// The most troubled jobs that are looked at. Each becomes a series in Prometheus, and an alert.
pub(super) const TROUBLED_MAX: usize = 100;

/// The concerns about the first few overdue jobs, and the first few failed ones.
pub(super) fn concerns(troubled: &[JobView], now_ms: u64) -> Vec<Concern<'static>> {
    let concern = |JobView { job, state }: &JobView| {
        let concern = match state {
            JobState::Overdue => overdue(job, now_ms)?,
            _ => failed(job, now_ms)?,
        };
        let about = About { resource: Some(job.resource.to_string()), ..About::default() };
        let command = format!("leasehold jobs {}", argument(job.resource.as_str()));
        Some(concern.about(about).see(command))
    };
    let by_state = troubled.chunk_by(|one, next| one.state == next.state);
    by_state.flat_map(|jobs| shorten(jobs.iter().filter_map(concern).collect())).collect()
}

/// The newest run tells a job that has stopped from one that hangs or keeps failing.
fn overdue(job: &Job, now_ms: u64) -> Option<Concern<'static>> {
    let alert = job.alert?;
    let late_ms = now_ms.saturating_sub(alert.overdue_at_ms);
    let last = job.runs.last().map_or_else(|| "It has no run".to_owned(), |it| story(it, now_ms));
    let finding =
        format!("The job `{}` has been overdue for {}. {last}.", job.resource, roughly(late_ms));
    let advice = "If the job was removed on purpose, run `leasehold jobs forget NAME`.";
    let waited_ms = alert.after_ms.saturating_add(late_ms);
    Some(
        Concern::new(Severity::Critical, "job_overdue", finding, waited_ms, alert.after_ms)
            .advise(advice),
    )
}

fn failed(job: &Job, now_ms: u64) -> Option<Concern<'static>> {
    let last = story(job.last_ended_run()?, now_ms);
    let message = format!("The job `{}` has failed. {last}.", job.resource);
    Some(Concern::new(Severity::Warning, "job_failed", message, 1, 0))
}

/// A sentence that says who began a run, when, and how it has ended.
fn story(run: &Run, now_ms: u64) -> String {
    let ago = roughly(now_ms.saturating_sub(run.granted_at_ms));
    let result = to_wire::job::run(run).result();
    format!("Its last run, which `{}` began {ago} ago, {result}", run.client)
}

/// The job's name as an argument of `leasehold jobs`, or a placeholder if a shell or that command
/// would read it as something else.
fn argument(name: &str) -> &str {
    let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "-_./:".contains(c));
    if is_plain && !name.starts_with('-') && name != "forget" { name } else { "NAME" }
}
