//! The Jobs page, which lists the scheduled jobs with their last runs. With `resource` in its query
//! it shows one job, with a table of its runs.
//!
//! The API says only that a job is overdue or has failed. [`Trouble`] finds the reason in the job's
//! runs, so the page needs no other call. A *tone* is the CSS class that gives a word its colour:
//! `ok`, `info`, `warn`, `bad` or none.

use super::grants::outcome_of;
use super::prelude::*;
use crate::text::shell_word;
use api::{EndedHow, Job, JobState, Run, Time, WorkOutcome};

const FILTERS: &[&str] = &["prefix", "state"];
/// The number of bars that fit into a strip: the 20 runs that a job remembers, and a live one.
const SLOTS: usize = 21;
/// The heights of the shortest and the longest bar, in percent of a strip. Its lower part is for
/// the signs.
const HEIGHTS: (f64, f64) = (8.0, 64.0);
/// A run is not said to hang before it has taken this much longer than twice the usual time.
const HANG_MARGIN_MS: u64 = 1_000;

#[derive(Template)]
#[template(path = "jobs/list.html")]
struct Jobs<'a> {
    cx: &'a Context<'a>,
    jobs: Block<List<Job<'a>>>,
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

    fn may_forget(&self) -> bool {
        let covers = |scope: &String| {
            self.resource == scope || scope.ends_with('/') && self.resource.starts_with(scope)
        };
        self.cx.who.as_ref().is_ok_and(|who| {
            who.role >= api::Role::Operator
                && (who.scopes.is_empty() || who.scopes.iter().any(covers))
        })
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

/// What templates need to know about a run.
pub(super) trait RunText {
    /// The label for how the run ended, the tone of that label, and the sign below the run's bar.
    fn ending(&self) -> (&'static str, &'static str, char);

    fn took_ms(&self, now: &Time) -> u64;

    /// The end of the run's at-least time, if that time is running now.
    fn refuses_until(&self, now: &Time) -> Option<Time>;
}

impl RunText for Run<'_> {
    fn ending(&self) -> (&'static str, &'static str, char) {
        match (self.how, self.outcome) {
            (None, _) => ("Running", "info", '›'),
            (_, Some(WorkOutcome::Succeeded)) => ("Succeeded", "ok", '+'),
            (_, Some(WorkOutcome::Failed)) => ("Failed", "bad", '×'),
            (Some(EndedHow::Released), None) => ("No outcome", "", '•'),
            (Some(_), None) => ("Lost", "warn", '?'),
        }
    }

    fn took_ms(&self, now: &Time) -> u64 {
        self.ended_at.unwrap_or(*now).0.saturating_sub(self.granted_at.0)
    }

    fn refuses_until(&self, now: &Time) -> Option<Time> {
        let until = Time(self.granted_at.0.saturating_add(self.at_least_ms));
        (self.granted_at.0.abs_diff(now.0) < self.at_least_ms).then_some(until)
    }
}

fn has_succeeded(run: &Run<'_>) -> bool {
    run.outcome == Some(WorkOutcome::Succeeded)
}

/// Whether the run's grant has ended without a release.
fn is_lost(run: &Run<'_>) -> bool {
    run.how.is_some_and(|how| how != EndedHow::Released)
}

/// Whether the run has failed or was lost.
fn is_bad(run: &Run<'_>) -> bool {
    is_lost(run) || run.outcome == Some(WorkOutcome::Failed)
}

/// Why a job is overdue or has failed. Each variant has the run that shows it.
enum Trouble<'a> {
    /// Every grant so far was withdrawn before the work began.
    NeverRan,
    /// The live run takes far longer than is usual for the job.
    Hangs {
        run: &'a Run<'a>,
        usual_ms: Option<u64>,
    },
    /// The live run follows a success, but began too late to end in time.
    Late(&'a Run<'a>),
    /// The last run succeeded, but took longer than the job's alert allows.
    TooSlow(&'a Run<'a>),
    /// The last run's at-least time lasts until this time, and so has outlasted the job's alert.
    Refused(Time),
    /// No run has begun since this one.
    NotStarted(&'a Run<'a>),
    Lost(&'a Run<'a>),
    /// This many runs in a row have failed or were lost, and the last of them has failed.
    Fails {
        run: &'a Run<'a>,
        times: usize,
    },
    /// The last run was released without an outcome, which is no success.
    NoOutcome(&'a Run<'a>),
}

impl<'a> Trouble<'a> {
    /// A job that runs again after a failure is still in trouble, as it is for its alert.
    fn of(job: &'a Job<'a>, now: &Time) -> Option<Self> {
        let (live, ended) = match job.runs.as_slice() {
            [live, ended @ ..] if live.how.is_none() => (Some(live), ended),
            ended => (None, ended),
        };
        let of_bad_run = |run| match is_lost(run) {
            true => Self::Lost(run),
            false => Self::Fails { run, times: ended.iter().take_while(|it| is_bad(it)).count() },
        };
        if job.state != JobState::Overdue {
            return ended.first().filter(|run| is_bad(run)).map(of_bad_run);
        }
        // A run that failed may have hung too, so it counts only if none has succeeded.
        let longest_ms = |counts: fn(&Run<'_>) -> bool| {
            ended.iter().filter(|run| counts(run)).map(|run| run.took_ms(now)).max()
        };
        let usual_ms = longest_ms(has_succeeded).or_else(|| longest_ms(|_| true));
        let alert_ms = job.alert_after_ms.unwrap_or(u64::MAX);
        let hangs = |run: &Run<'_>| {
            let limit_ms = usual_ms.unwrap_or(0).saturating_mul(2).saturating_add(HANG_MARGIN_MS);
            run.took_ms(now) >= limit_ms.min(alert_ms)
        };
        // A failure from before the time that the alert covers does not explain the alert.
        let is_old =
            |run: &Run<'_>| run.ended_at.is_some_and(|end| now.0.saturating_sub(end.0) >= alert_ms);
        Some(match (live, ended.first()) {
            (Some(run), _) if hangs(run) => Self::Hangs { run, usual_ms },
            (Some(run), last) if last.is_none_or(has_succeeded) => Self::Late(run),
            (_, None) => Self::NeverRan,
            (None, Some(run)) if has_succeeded(run) && run.took_ms(now) >= alert_ms => {
                Self::TooSlow(run)
            }
            (None, Some(run)) if has_succeeded(run) || is_old(run) => {
                run.refuses_until(now).map_or(Self::NotStarted(run), Self::Refused)
            }
            (_, Some(run)) if is_bad(run) => of_bad_run(run),
            (_, Some(run)) => Self::NoOutcome(run),
        })
    }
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
    let longest_ms = job.runs.iter().map(|run| run.took_ms(now)).max().unwrap_or(0).max(1);
    let bar = |(run, slot): (&'a Run<'a>, usize)| {
        let height = (HEIGHTS.1 * run.took_ms(now) as f64 / longest_ms as f64).max(HEIGHTS.0);
        let (x, height) = (100.0 * (slot as f64 + 0.5) / SLOTS as f64, height.round());
        Bar { run, x, y: HEIGHTS.1 - height, height }
    };
    job.runs.iter().zip((0..SLOTS).rev()).map(bar).collect()
}

/// How the grant of a lost run has ended, as in "Force-released".
fn loss(run: &Run<'_>) -> Option<&'static str> {
    is_lost(run).then(|| outcome_of(run.how, None).0)
}
