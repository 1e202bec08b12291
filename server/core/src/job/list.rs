//! Reads jobs. A page or a total costs what it shows, plus the number of overdue jobs.

use super::{Job, JobState};
use crate::command::Acquire;
use crate::cow_map::CowMap;
use crate::list::Slice;
use crate::machine::LockTable;
use crate::name::ResourceName;
use crate::outcome::Refusal;
use crate::scope::Scope;
use std::ops::Bound::{Excluded, Included};
use std::sync::Arc;

/// Selects the jobs that meet all conditions.
#[derive(Debug, Clone, Default)]
pub struct JobFilter {
    /// Only jobs in this scope.
    pub scope: Scope,
    /// Only jobs whose names start with this.
    pub prefix: String,
    /// Only jobs in this state.
    pub state: Option<JobState>,
    /// The last job of the previous page.
    pub after: Option<(JobState, ResourceName)>,
}

/// A job, and its state when it was read.
#[derive(Debug, Clone)]
pub struct JobView {
    /// The job.
    pub job: Arc<Job>,
    /// Its state.
    pub state: JobState,
}

impl LockTable {
    /// The job with this name.
    #[must_use]
    pub fn job(&self, resource: &ResourceName) -> Option<&Arc<Job>> {
        self.state.jobs.get(resource)
    }

    /// Every job, by name.
    pub fn all_jobs(&self) -> impl Iterator<Item = &Arc<Job>> {
        self.state.jobs.iter()
    }

    /// A page of jobs at the date `now_ms`, by state and then by name.
    #[must_use]
    pub fn jobs(
        &self,
        filter: &JobFilter,
        now_ms: u64,
        limit: usize,
    ) -> Slice<JobView, (JobState, ResourceName)> {
        let mut items = Vec::from_iter(self.matching(filter, now_ms).take(limit.saturating_add(1)));
        let has_more = items.len() > limit;
        items.truncate(limit);
        let last = items.last().filter(|_| has_more);
        Slice { next: last.map(|it| (it.state, it.job.resource.clone())), items }
    }

    /// The first `limit` jobs of a scope that are overdue, or else whose last ended run has failed
    /// or was lost since the date `failed_since_ms`. Each kind has its newest trouble first, so that
    /// jobs which were left in trouble long ago cannot hide a new one.
    ///
    /// The latter have the state `Failed` here even while they run again. Otherwise each new run of
    /// a job that always fails would clear its alert.
    #[must_use]
    pub fn troubled_jobs(
        &self,
        scope: &Scope,
        now_ms: u64,
        failed_since_ms: u64,
        limit: usize,
    ) -> Vec<JobView> {
        let failures = self.state.jobs.by_failed_at.downwards_from(None).map(|(key, ())| key);
        let failed = failures.take_while(|(at_ms, _)| *at_ms >= failed_since_ms);
        let failed = failed.map(|(_, name)| (name, JobState::Failed));
        let names = self.overdue(now_ms).map(|name| (name, JobState::Overdue)).chain(failed);
        let troubled =
            names.filter(|(name, _)| scope.covers(name.as_str())).filter_map(|(name, state)| {
                let job = self
                    .job(name)
                    .filter(|job| job.state(now_ms).min(JobState::Failed) == state)?;
                Some(JobView { job: job.clone(), state })
            });
        troubled.take(limit).collect()
    }

    /// How many jobs are in each state of [`JobState::ALL`] at the date `now_ms`.
    #[must_use]
    pub fn job_counts(&self, now_ms: u64) -> [usize; JobState::ALL.len()] {
        let mut counts = self.state.jobs.by_state.each_ref().map(CowMap::len);
        for job in self.overdue(now_ms).filter_map(|name| self.job(name)) {
            counts[job.state_of_runs() as usize] -= 1;
            counts[JobState::Overdue as usize] += 1;
        }
        counts
    }

    /// The refusal that a new acquire gets because it would repeat a run. `now_ms` reads the date,
    /// and is called only for the lock of a job.
    pub fn already_ran(&self, request: &Acquire, now_ms: impl Fn() -> u64) -> Option<Refusal> {
        self.state.already_ran(request, now_ms).filter(|_| self.is_free_for(request))
    }

    /// Whether a grant for this acquire would raise the number of pinned jobs.
    #[must_use]
    pub fn adds_pinned_job(&self, request: &Acquire) -> bool {
        request.job.as_ref().is_some_and(|asked| asked.pins())
            && !self.job(&request.resource).is_some_and(|job| job.is_pinned())
    }

    /// The refusal that an order to forget this job would get.
    #[must_use]
    pub fn why_not_forget(&self, resource: &ResourceName) -> Option<Refusal> {
        self.state.why_not_forget(resource)
    }

    /// Whether [`Command::SweepJobs`](crate::Command::SweepJobs) would change anything at the stamp
    /// `now_ms`.
    #[must_use]
    pub fn needs_sweep(&self, now_ms: u64, quiet_max: u64) -> bool {
        self.state.jobs.next_to_sweep(now_ms, quiet_max).is_some()
    }

    /// The overdue jobs, starting with the one that became so last.
    fn overdue(&self, now_ms: u64) -> impl Iterator<Item = &ResourceName> {
        let first_name = ResourceName::parse(" ").expect("a space is a name");
        let first_ahead = (now_ms.saturating_add(1), first_name);
        self.state.jobs.by_overdue_at.downwards_from(Some(first_ahead)).map(|((_, name), ())| name)
    }

    fn matching<'a>(&'a self, filter: &'a JobFilter, now_ms: u64) -> impl Iterator<Item = JobView> {
        let JobFilter { scope, prefix, after, .. } = filter;
        let states = JobState::ALL.into_iter().filter(|state| {
            filter.state.is_none_or(|only| only == *state)
                && after.as_ref().is_none_or(|(reached, _)| reached <= state)
        });
        states.flat_map(move |state| {
            let after = after.as_ref().filter(|(reached, _)| *reached == state);
            let after = after.map_or("", |(_, name)| name.as_str());
            let mut overdue = Vec::new();
            if state == JobState::Overdue {
                overdue.extend(self.overdue(now_ms).filter(|name| {
                    let name = name.as_str();
                    name > after && name.starts_with(prefix) && scope.covers(name)
                }));
                overdue.sort_unstable();
            }
            let others = within(&self.state.jobs.by_state[state as usize], filter, after);
            let jobs = overdue.into_iter().chain(others).filter_map(|name| self.job(name));
            jobs.filter(move |job| job.state(now_ms) == state)
                .map(move |job| JobView { job: job.clone(), state })
        })
    }
}

/// The names after `after` that match the filter's scope and prefix. It skips from one part of the
/// scope to the next.
fn within<'a>(
    names: &'a CowMap<ResourceName, ()>,
    JobFilter { scope, prefix, .. }: &'a JobFilter,
    after: &'a str,
) -> impl Iterator<Item = &'a ResourceName> {
    let mut from = if after < prefix.as_str() { Included(&**prefix) } else { Excluded(after) };
    std::iter::from_fn(move || {
        loop {
            let (name, ()) = names.range_from(from).next()?;
            if !name.as_str().starts_with(prefix) {
                return None;
            }
            if scope.covers(name.as_str()) {
                from = Excluded(name.as_str());
                return Some(name);
            }
            from = Included(scope.next_after(name.as_str())?);
        }
    })
}
