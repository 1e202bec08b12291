//! Jobs. Each keeps every grant that it ever had, and all else is derived from those by a scan.
//!
//! Random histories are too short to meet the bound on a principal's jobs with a single run, or that
//! on the work of one sweep.

use super::*;
use leasehold_core::command::Acquire;
use leasehold_core::job::{Alert, Job, JobState, Run, RunEnd};
use leasehold_core::{Principal, Used};

const REMEMBERED: usize = 20;
const SINGLE_KEPT_MS: u64 = 35 * 86_400_000;

/// All grants for a job since it was created, oldest first.
#[derive(Debug, Clone, Default)]
pub(super) struct Past(Vec<Granted>);

#[derive(Debug, Clone)]
struct Granted {
    grant: Arc<Grant>,
    run: Run,
    /// Whether a sweep has found its at-least time over.
    is_swept: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Kind {
    Pinned,
    Live,
    Blocking,
    Quiet,
}

/// The state that a job has after this run, unless it is overdue.
fn state_after(run: &Run) -> JobState {
    match run.end {
        None => JobState::Running,
        Some(RunEnd { how: EndedHow::Released, outcome: None, .. }) => JobState::Unknown,
        Some(RunEnd { outcome: Some(outcome), .. }) if outcome.has_succeeded => JobState::Ok,
        Some(_) => JobState::Failed,
    }
}

impl Past {
    /// A grant that has passed on is no run.
    fn runs(&self) -> impl DoubleEndedIterator<Item = &Granted> {
        self.0.iter().filter(|it| it.run.end.is_none_or(|end| end.how != EndedHow::PassedOn))
    }

    fn last_ended(&self) -> Option<&Granted> {
        self.runs().rfind(|it| it.run.end.is_some())
    }

    fn is_live(&self) -> bool {
        self.runs().any(|it| it.run.end.is_none())
    }

    /// Newest first.
    fn remembered(&self) -> Vec<&Run> {
        let newest = self.runs().rev().map(|it| &it.run);
        newest.take(REMEMBERED + usize::from(self.is_live())).collect()
    }

    fn last_end_with(&self, state: JobState) -> Option<u64> {
        Some(self.runs().rfind(|it| state_after(&it.run) == state)?.run.end?.at_ms)
    }

    /// The first value sets the deadline, even if its grant passes on. After that only a success
    /// moves it, by its own value or else by the previous one.
    fn alert(&self) -> Option<Alert> {
        self.0.iter().fold(None, |alert: Option<Alert>, Granted { run, .. }| {
            if alert.is_some() && state_after(run) != JobState::Ok {
                return alert;
            }
            let after_ms = run.alert_after_ms.or(alert.map(|it| it.after_ms))?;
            Some(Alert { after_ms, overdue_at_ms: run.granted_at_ms + after_ms })
        })
    }

    /// That of the last grant which found the job unpinned.
    fn principal(&self) -> &Principal {
        let is_unpinned = |before: &usize| Self(self.0[..*before].to_vec()).kind() != Kind::Pinned;
        let last = (0..self.0.len()).rfind(is_unpinned).expect("a grant creates a job");
        &self.0[last].grant.owner.principal
    }

    fn quiet_from_ms(&self) -> u64 {
        self.last_ended().map_or(0, |it| it.grant.granted_at_ms + it.run.at_least_ms)
    }

    fn is_swept(&self) -> bool {
        self.last_ended().is_none_or(|it| it.is_swept)
    }

    fn is_single(&self) -> bool {
        self.runs().count() == 1
    }

    fn kind(&self) -> Kind {
        let has_period = self.remembered().iter().any(|run| run.period.is_some());
        match () {
            () if has_period || self.alert().is_some() => Kind::Pinned,
            () if self.is_live() => Kind::Live,
            () if self.is_swept() => Kind::Quiet,
            () => Kind::Blocking,
        }
    }

    fn state(&self, now_ms: u64) -> JobState {
        if self.alert().is_some_and(|alert| now_ms >= alert.overdue_at_ms) {
            return JobState::Overdue;
        }
        self.runs().next_back().map_or(JobState::Unknown, |it| state_after(&it.run))
    }
}

impl Naive {
    /// Refuses a try that would repeat a run, and names the newest such run.
    pub(super) fn check_runs(&self, asked: &Acquire) -> Result<(), Refusal> {
        let Some(past) = self.jobs.get(&asked.resource).filter(|_| !asked.wait) else {
            return Ok(());
        };
        let job = asked.job.as_deref().cloned().unwrap_or_default();
        let mut counted = past.remembered();
        counted.retain(|run| !job.until_success || state_after(run) == JobState::Ok);

        let same_period =
            counted.iter().filter(|run| run.period.is_some() && run.period == job.period);
        let same_tick = counted.iter().filter(|run| match (run.due_at_ms, job.due_at_ms) {
            (Some(its), Some(own)) => its.abs_diff(own) < run.at_least_ms,
            _ => false,
        });
        let too_soon = counted.first().filter(|run| {
            let apart_ms = run.granted_at_ms.abs_diff(self.date_ms);
            apart_ms < run.at_least_ms && (asked.job.is_some() || apart_ms < run.ttl_max_ms)
        });
        match same_period.chain(same_tick).chain(too_soon).max_by_key(|run| run.token) {
            Some(&run) => Err(Refusal::AlreadyRan {
                resource: asked.resource.clone(),
                run: run.clone().into(),
            }),
            None => Ok(()),
        }
    }

    pub(super) fn run_began(&mut self, grant: &Arc<Grant>, asked: &Acquire) {
        let Some(job) = &asked.job else { return };
        let run = Run {
            token: grant.token,
            client: asked.owner.client.clone(),
            due_at_ms: job.due_at_ms,
            period: job.period.clone(),
            at_least_ms: job.at_least_ms,
            alert_after_ms: job.alert_after_ms,
            ttl_max_ms: asked.ttl_cap_ms.unwrap_or(u64::MAX).min(self.limits.ttl_max_ms),
            granted_at_ms: self.date_ms,
            end: None,
        };
        let past = self.jobs.entry(asked.resource.clone()).or_default();
        past.0.push(Granted { grant: grant.clone(), run, is_swept: false });
    }

    pub(super) fn run_ended(&mut self, grant: &Grant, how: EndedHow, report: Report) {
        let mut all = self.jobs.values_mut().flat_map(|past| &mut past.0);
        let Some(Granted { run, .. }) = all.find(|it| it.run.token == grant.token) else { return };
        run.end = Some(RunEnd { at_ms: self.date_ms, how, outcome: report.outcome });
        run.at_least_ms = report.at_least_ms.unwrap_or(run.at_least_ms);
        self.jobs.retain(|_, past| past.runs().count() > 0 || past.alert().is_some());
    }

    pub(super) fn forget(&mut self, resource: &ResourceName) -> Result<Outcome, Refusal> {
        if self.jobs.get(resource).ok_or(Refusal::NoJob)?.is_live() {
            return Err(self.blockers(resource));
        }
        self.jobs.remove(resource);
        DONE
    }

    /// Has the effect of sweeps at each moment since the last one: it takes what is due in the order
    /// of time, and keeps to `quiet_max` at each step.
    pub(super) fn sweep(&mut self, quiet_max: u64) -> Result<Outcome, Refusal> {
        while let Some(name) = self.surplus(quiet_max).or_else(|| self.first_due()) {
            let past = self.jobs.get_mut(&name).expect("it was found there");
            if past.kind() == Kind::Quiet {
                self.jobs.remove(&name);
            } else {
                past.0.iter_mut().for_each(|it| it.is_swept = true);
            }
        }
        DONE
    }

    pub(crate) fn needs_sweep(&self, quiet_max: u64) -> bool {
        self.surplus(quiet_max).is_some() || self.first_due().is_some()
    }

    /// If too many jobs are quiet, the principal with the most gives one up: one with a single run if it
    /// can, and the oldest. Of equal principals, that is the last by name.
    fn surplus(&self, quiet_max: u64) -> Option<ResourceName> {
        let quiet = Vec::from_iter(self.jobs.iter().filter(|(_, it)| it.kind() == Kind::Quiet));
        let count_of =
            |principal| quiet.iter().filter(|(_, past)| past.principal() == principal).count();
        let first = quiet.iter().min_by_key(|(name, past)| {
            let principal = Reverse((count_of(past.principal()), past.principal()));
            (principal, !past.is_single(), past.quiet_from_ms(), *name)
        });
        first.filter(|_| quiet.len() as u64 > quiet_max).map(|(name, _)| (*name).clone())
    }

    fn first_due(&self) -> Option<ResourceName> {
        let due = self.jobs.iter().filter_map(|(name, past)| match past.kind() {
            Kind::Blocking => Some((past.quiet_from_ms(), name)),
            Kind::Quiet if past.is_single() => Some((past.quiet_from_ms() + SINGLE_KEPT_MS, name)),
            _ => None,
        });
        due.min().filter(|(at_ms, _)| *at_ms <= self.now_ms).map(|(_, name)| name.clone())
    }

    /// What one principal, or everybody, takes of the bounds on grants and on jobs.
    pub(crate) fn used(&self, by: Option<&Principal>) -> Used {
        let is_own = |principal: &Principal| by.is_none_or(|by| by == principal);
        let count = |kind| {
            self.jobs.values().filter(|it| it.kind() == kind && is_own(it.principal())).count()
        };
        let holders = self.grants.iter().map(|it| &it.owner);
        let owners = holders.chain(self.tickets.iter().map(|it| &it.owner));
        let grants =
            owners.filter(|owner| is_own(&owner.principal)).count() + count(Kind::Blocking);
        Used { grants: grants as u64, jobs: count(Kind::Pinned) as u64, ..Used::default() }
    }

    /// By name.
    pub(crate) fn jobs(&self) -> Vec<Job> {
        let job = |(name, past): (&ResourceName, &Past)| Job {
            resource: name.clone(),
            principal: past.principal().clone(),
            runs: past.remembered().into_iter().rev().cloned().collect(),
            last_success_at_ms: past.last_end_with(JobState::Ok),
            last_failure_at_ms: past.last_end_with(JobState::Failed),
            alert: past.alert(),
            quiet_from_ms: past.quiet_from_ms(),
            is_quiet: past.is_swept(),
        };
        self.jobs.iter().map(job).collect()
    }

    /// In the order of a list.
    pub(crate) fn job_states(&self, now_ms: u64) -> Vec<(JobState, ResourceName)> {
        let states = self.jobs.iter().map(|(name, past)| (past.state(now_ms), name.clone()));
        let mut states = Vec::from_iter(states);
        states.sort();
        states
    }

    /// The overdue jobs, and then those whose last ended run has failed or was lost since that date.
    /// Each kind has its newest trouble first.
    pub(crate) fn troubled_jobs(
        &self,
        now_ms: u64,
        since_ms: u64,
    ) -> Vec<(JobState, ResourceName)> {
        let (mut overdue, mut failed) = (Vec::new(), Vec::new());
        for (name, past) in &self.jobs {
            if past.state(now_ms) == JobState::Overdue {
                overdue.push((past.alert().map(|alert| alert.overdue_at_ms), name.clone()));
            } else if past.last_ended().is_some_and(|it| state_after(&it.run) == JobState::Failed) {
                failed.push((past.last_end_with(JobState::Failed), name.clone()));
            }
        }
        failed.retain(|(at_ms, _)| *at_ms >= Some(since_ms));
        overdue.sort();
        failed.sort();
        let overdue = overdue.into_iter().rev().map(|(_, name)| (JobState::Overdue, name));
        overdue.chain(failed.into_iter().rev().map(|(_, name)| (JobState::Failed, name))).collect()
    }
}
