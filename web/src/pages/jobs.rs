//! The Jobs page, which lists the scheduled jobs with their last runs. With `resource` in its query
//! it shows one job, with a table of its runs.
//!
//! The API says only that a job is overdue or has failed. [`Trouble`] finds the reason in the job's
//! runs, so the page needs no other call. A *tone* is the CSS class that gives a word its colour:
//! `ok`, `info`, `warn`, `bad` or none.

use super::prelude::*;
use crate::text::shell_word;
use api::{Job, JobState, Run, RunState, Time};

const FILTERS: &[&str] = &["prefix", "state"];
/// The number of bars that fit into a strip: the 20 runs that a job remembers, and a live one.
const SLOTS: usize = 21;
/// The heights of the shortest and the longest bar, in percent of a strip. Its lower part is for
/// the signs.
const HEIGHTS: (f64, f64) = (8.0, 64.0);

#[derive(Template)]
#[template(path = "jobs/list.html")]
struct Jobs<'a> {
    cx: &'a Context<'a>,
    jobs: Block<List<Job<'a>>>,
}

impl Jobs<'_> {
    /// A lock in the visitor's scope, as one word of a line in a crontab.
    fn example_lock(&self) -> String {
        let name = match self.cx.who.as_ref().ok().and_then(|who| who.scopes.first()) {
            Some(prefix) if prefix.ends_with('/') => format!("{prefix}nightly"),
            Some(lock) => lock.clone(),
            None => "reports/nightly".to_owned(),
        };
        // Cron ends a command at a bare `%`. Outside the quotes, a shell drops the backslash too.
        shell_word(&name).replace('%', r"'\%'")
    }
}

#[derive(Template)]
#[template(path = "jobs/one.html")]
struct OneJob<'a> {
    cx: &'a Context<'a>,
    resource: &'a str,
    job: Block<Option<Job<'a>>>,
}

impl OneJob<'_> {
    /// The command that forgets this job, ready to be pasted into a shell.
    fn forget_command(&self) -> String {
        let separator = if self.resource.starts_with('-') { "-- " } else { "" };
        let (server, name) = (shell_word(&self.cx.origin()), shell_word(self.resource));
        format!("leasehold jobs forget --server {server} {separator}{name}")
    }
}

pub(super) async fn page(cx: &Context<'_>) -> Reply {
    match cx.value("resource") {
        "" => cx.page(Jobs { cx, jobs: cx.get("/v1/jobs").copy_fields(FILTERS).list().await }),
        resource => cx.page(OneJob { cx, resource, job: read(cx, resource).await }),
    }
}

/// The job of a lock, if it has one.
pub(super) async fn read<'a>(cx: &Context<'_>, resource: &str) -> Block<Option<Job<'a>>> {
    let call = cx.get("/v1/jobs").query("resource", resource);
    Ok(call.send::<api::Page<'_, Job<'_>>>().await?.items.pop())
}

/// The label of a state, and its tone.
fn state_label(state: &JobState) -> (&'static str, &'static str) {
    match state {
        JobState::Overdue => ("Overdue", "bad"),
        JobState::Failed => ("Failed", "warn"),
        JobState::Running => ("Running", "info"),
        JobState::Unknown => ("Unknown", ""),
        JobState::Ok => ("OK", "ok"),
    }
}

/// The label of a run's state, and its tone.
fn run_label(run: &Run<'_>) -> (&'static str, &'static str) {
    match run.state() {
        RunState::Running => ("Running", "info"),
        RunState::Succeeded => ("Succeeded", "ok"),
        RunState::Failed => ("Failed", "bad"),
        RunState::Lost => ("Lost", "warn"),
        RunState::Unknown => ("No outcome", ""),
    }
}

/// What the runs of an overdue or failed job show.
enum Trouble<'a> {
    /// Every grant so far was withdrawn before the work began.
    NeverRan,
    /// This run has not ended.
    Running(&'a Run<'a>),
    /// This run is the last that has ended, and it has not succeeded.
    Unsuccessful(&'a Run<'a>),
    /// No run has begun since this one, which has succeeded or has ended before the time that the
    /// alert covers.
    NotStarted(&'a Run<'a>),
}

impl<'a> Trouble<'a> {
    /// A job that runs again after a failure is still in trouble, as it is for its alert.
    fn of(job: &'a Job<'a>, now: &Time) -> Option<Self> {
        if job.state != JobState::Overdue {
            let last = job.runs.iter().find(|run| run.state() != RunState::Running)?;
            let is_bad = matches!(last.state(), RunState::Failed | RunState::Lost);
            return is_bad.then_some(Self::Unsuccessful(last));
        }
        let Some(run) = job.runs.first() else { return Some(Self::NeverRan) };
        let Some(end) = run.ended_at else { return Some(Self::Running(run)) };
        let is_old = job.alert_after_ms.is_some_and(|ms| now.0.saturating_sub(end.0) >= ms);
        let has_succeeded = run.state() == RunState::Succeeded;
        Some(if has_succeeded || is_old { Self::NotStarted(run) } else { Self::Unsuccessful(run) })
    }
}

/// How many of the last ended runs in a row have not succeeded.
fn streak(job: &Job<'_>) -> usize {
    let ended = job.runs.iter().map(Run::state).filter(|state| *state != RunState::Running);
    ended.take_while(|state| *state != RunState::Succeeded).count()
}

/// One run in a *strip*, the picture of a job's last runs. The measures are in percent.
struct Bar<'a> {
    run: &'a Run<'a>,
    /// The distance of its middle from the left.
    x: f64,
    y: f64,
    height: f64,
}

/// The bars of a job's strip. The newest is at the right, and the longest has the full height.
fn bars<'a>(job: &'a Job<'a>, now: &Time) -> Vec<Bar<'a>> {
    let longest_ms = job.runs.iter().map(|run| run.took_ms(*now)).max().unwrap_or(0).max(1);
    let bar = |(run, slot): (&'a Run<'a>, usize)| {
        let height = (HEIGHTS.1 * run.took_ms(*now) as f64 / longest_ms as f64).max(HEIGHTS.0);
        let (x, height) = (100.0 * (slot as f64 + 0.5) / SLOTS as f64, height.round());
        Bar { run, x, y: HEIGHTS.1 - height, height }
    };
    job.runs.iter().zip((0..SLOTS).rev()).map(bar).collect()
}
