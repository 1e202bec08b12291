//! Changes a job: a grant begins a run, the grant's end ends it, and an operator or a sweep forgets
//! the job.

use super::{Alert, Job, RUNS_MAX, Run, RunEnd};
use crate::command::{Acquire, EndedHow, Report, RunRequest};
use crate::machine::Step;
use crate::name::ResourceName;
use crate::outcome::{Grant, Outcome, Refusal};
use crate::state::State;
use std::sync::Arc;

/// The most jobs that one sweep changes, so that it does not delay other requests.
const SWEEP_MAX: usize = 512;

impl Step<'_> {
    /// Begins the run of a new grant, and creates the job if this is its first.
    pub(crate) fn begin_run(&mut self, grant: &Grant, asked: &RunRequest) {
        let mut job = self.state.take_job(&grant.resource).unwrap_or_else(|| Job {
            resource: grant.resource.clone(),
            principal: grant.owner.principal.clone(),
            runs: Vec::new(),
            last_success_at_ms: None,
            last_failure_at_ms: None,
            alert: None,
            quiet_from_ms: 0,
            is_quiet: true,
        });
        // Quotas are checked only for the run that pins a job, so the job stays with that principal.
        if !job.is_pinned() {
            job.principal = grant.owner.principal.clone();
        }
        // The first value counts from here, so that a job is overdue even if it never succeeds.
        job.alert = job.alert.or(asked.alert_after_ms.map(|ms| Alert::after(self.date_ms, ms)));
        job.runs.reserve_exact(1);
        job.runs.push(Run {
            token: grant.token,
            client: grant.owner.client.clone(),
            due_at_ms: asked.due_at_ms,
            period: asked.period.clone(),
            at_least_ms: asked.at_least_ms,
            alert_after_ms: asked.alert_after_ms,
            ttl_max_ms: self.state.limits.ttl_max_ms.min(grant.ttl_cap_ms.unwrap_or(u64::MAX)),
            granted_at_ms: self.date_ms,
            end: None,
        });
        self.state.put_job(job);
    }

    /// Ends the run of a grant, if the grant is one.
    pub(crate) fn end_run(&mut self, grant: &Grant, how: EndedHow, report: Report) {
        let live = self.state.jobs.get(&grant.resource).and_then(|job| job.live_run());
        let Some(live) = live.filter(|run| run.token == grant.token) else { return };
        let run = Run {
            at_least_ms: report.at_least_ms.unwrap_or(live.at_least_ms),
            end: Some(RunEnd { at_ms: self.date_ms, how, outcome: report.outcome }),
            ..live.clone()
        };
        let Some(mut job) = self.state.take_job(&grant.resource) else { return };
        job.runs.pop();
        // A grant that passes on has not reached its caller, or was withdrawn. No work was done.
        if how != EndedHow::PassedOn {
            job.quiet_from_ms = grant.granted_at_ms.saturating_add(run.at_least_ms);
            job.is_quiet = false;
            job.remember(run, self.date_ms);
        }
        if !job.runs.is_empty() || job.alert.is_some() {
            self.state.put_job(job);
        }
    }

    /// Forgets a job with all its runs, unless one of them is live.
    pub(crate) fn forget_job(&mut self, resource: &ResourceName) -> Outcome {
        if let Some(refusal) = self.state.why_not_forget(resource) {
            return Outcome::Refused(refusal);
        }
        self.state.take_job(resource);
        Outcome::Done { more: false }
    }

    /// Marks the jobs whose at-least time is over, and forgets those that are not to be kept.
    pub(crate) fn sweep_jobs(&mut self, quiet_max: u64) -> Outcome {
        for _ in 0..SWEEP_MAX {
            let Some(resource) = self.state.jobs.next_to_sweep(self.now_ms(), quiet_max) else {
                return Outcome::Done { more: false };
            };
            if let Some(job) = self.state.take_job(&resource)
                && !job.is_quiet
            {
                let principal = job.principal.clone();
                self.state.put_job(Job { is_quiet: true, ..job });
                if let Some(surplus) = self.state.jobs.surplus_single(&principal) {
                    self.state.take_job(&surplus);
                }
            }
        }
        Outcome::Done { more: true }
    }
}

impl Job {
    fn remember(&mut self, run: Run, now_ms: u64) {
        if run.is_good() {
            self.last_success_at_ms = Some(now_ms);
            let after_ms = run.alert_after_ms.or(self.alert.map(|alert| alert.after_ms));
            self.alert = after_ms.map(|ms| Alert::after(run.granted_at_ms, ms));
        } else if run.is_bad() {
            self.last_failure_at_ms = Some(now_ms);
        }
        self.runs.drain(..self.runs.len().saturating_sub(RUNS_MAX - 1));
        self.runs.push(run);
    }
}

impl Alert {
    fn after(date_ms: u64, after_ms: u64) -> Self {
        Self { after_ms, overdue_at_ms: date_ms.saturating_add(after_ms) }
    }
}

impl State {
    /// The refusal of a new request for a free lock that would repeat a run at the present date.
    /// A request that may wait passes, as it would once the at-least time is over.
    pub(crate) fn already_ran(
        &self,
        request: &Acquire,
        now_ms: impl Fn() -> u64,
    ) -> Option<Refusal> {
        let job = self.jobs.get(&request.resource).filter(|_| !request.wait)?;
        let run = Box::new(job.repeated_by(request.job.as_deref(), now_ms())?.clone());
        Some(Refusal::AlreadyRan { resource: job.resource.clone(), run })
    }

    pub(super) fn why_not_forget(&self, resource: &ResourceName) -> Option<Refusal> {
        let Some(job) = self.jobs.get(resource) else { return Some(Refusal::NoJob) };
        let lock = job.live_run().and(self.locks.get(resource));
        lock.map(|lock| Refusal::Held(self.blockers(lock)))
    }

    /// Whether a job's runs are in order and within their bound, and its live run has its grant.
    pub(crate) fn fits(&self, job: &Job) -> bool {
        let ended = job.runs.iter().take_while(|run| run.end.is_some()).count();
        let has_grant = |run: &Run| {
            self.grants.get(&run.token).is_some_and(|grant| grant.resource == job.resource)
        };
        ended <= RUNS_MAX
            && job.runs.len() <= ended + 1
            && job.runs.is_sorted_by(|older, newer| older.token < newer.token)
            && job.live_run().is_none_or(has_grant)
    }

    /// Removes a job from the state. Every change takes the job out and puts it back, which keeps
    /// the indexes and the counts right.
    fn take_job(&mut self, resource: &ResourceName) -> Option<Job> {
        let job = self.jobs.remove(resource)?;
        self.principals.uncount_of(&job.principal, job.used());
        Some(Arc::unwrap_or_clone(job))
    }

    pub(crate) fn put_job(&mut self, job: Job) {
        self.principals.count_of(&job.principal, job.used());
        self.jobs.insert(Arc::new(job));
    }
}
