//! Stores the jobs with their indexes, and decides which are kept.
//!
//! A program may make up a name for each run, so not every job can be kept. And a first run does
//! not tell whether a second will follow. So a job without a live run is one of these:
//!
//! | kind | counts as | is forgotten |
//! | --- | --- | --- |
//! | *pinned*: it has a period or an alert | a job, in the quotas | only by an operator |
//! | *blocking*: its at-least time is not over | a held lock | only by an operator |
//! | *quiet*: any other | nothing | when its room is needed |
//!
//! A quiet job is kept for its history, and to refuse a request that an outage has delayed.

use super::{Job, JobState, Run};
use crate::cow_map::CowMap;
use crate::name::{Principal, ResourceName};
use crate::principals::Used;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The most quiet jobs with a single run that one principal keeps. Made-up names therefore push out
/// no job that has run twice, and none of another principal.
const SINGLES_MAX: usize = 1_000;
/// A quiet job with a single run is forgotten after this time. A monthly job runs again before.
const SINGLE_KEPT_MS: u64 = 35 * 24 * 3_600_000;

type ByTime = CowMap<(u64, ResourceName), ()>;

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Jobs {
    by_name: CowMap<ResourceName, Arc<Job>>,
    /// The names for each [`JobState`]. That of `Overdue` stays empty, because it depends on the
    /// date.
    pub(super) by_state: [CowMap<ResourceName, ()>; JobState::ALL.len()],
    /// The jobs with an alert, by the date from which they are overdue.
    pub(super) by_overdue_at: ByTime,
    /// The jobs whose last ended run has failed or was lost, by the date of that end.
    pub(super) by_failed_at: ByTime,
    /// The jobs that a sweep will change, by the stamp from which it does.
    by_swept_at: ByTime,
    /// The quiet jobs of each principal, in the order in which they are forgotten.
    quiet: BTreeMap<Principal, Quiet>,
    /// Those principals, by their number of quiet jobs.
    quiet_sizes: BTreeSet<(usize, Principal)>,
    pub(crate) totals: Totals,
}

#[derive(Debug, Clone, Default, PartialEq)]
struct Quiet {
    singles: ByTime,
    others: ByTime,
}

/// Sums over all jobs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Totals {
    pub(crate) used: Used,
    quiet: usize,
    pub(crate) runs: usize,
    /// The bytes of the names, client ids and periods.
    pub(crate) text_bytes: usize,
}

impl Jobs {
    pub(crate) fn get(&self, resource: &ResourceName) -> Option<&Arc<Job>> {
        self.by_name.get(resource)
    }

    pub(crate) fn len(&self) -> usize {
        self.by_name.len()
    }

    pub(crate) fn running(&self) -> usize {
        self.by_state[JobState::Running as usize].len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<Job>> {
        self.by_name.iter().map(|(_, job)| job)
    }

    pub(crate) fn insert(&mut self, job: Arc<Job>) {
        self.index(&job, true);
        self.totals.used += job.used();
        self.totals.runs += job.runs.len();
        self.totals.text_bytes += job.text_bytes();
        self.by_name.insert(job.resource.clone(), job);
    }

    pub(super) fn remove(&mut self, resource: &ResourceName) -> Option<Arc<Job>> {
        let job = self.by_name.remove(resource)?;
        self.index(&job, false);
        self.totals.used -= job.used();
        self.totals.runs -= job.runs.len();
        self.totals.text_bytes -= job.text_bytes();
        Some(job)
    }

    /// Adds a job to the indexes that it belongs in, or removes it from them.
    fn index(&mut self, job: &Job, is_present: bool) {
        let by_time = |index: &mut ByTime, at_ms: Option<u64>| {
            if let Some(at_ms) = at_ms {
                index.mark((at_ms, job.resource.clone()), is_present);
            }
        };
        self.by_state[job.state_of_runs() as usize].mark(job.resource.clone(), is_present);
        by_time(&mut self.by_overdue_at, job.alert.map(|alert| alert.overdue_at_ms));
        by_time(&mut self.by_failed_at, job.failed_at_ms());
        by_time(&mut self.by_swept_at, job.swept_at_ms());
        if job.may_go() && job.is_quiet {
            let mut quiet = self.quiet.remove(&job.principal).unwrap_or_default();
            self.quiet_sizes.remove(&(quiet.len(), job.principal.clone()));
            self.totals.quiet -= quiet.len();
            let names = if job.runs.len() == 1 { &mut quiet.singles } else { &mut quiet.others };
            by_time(names, Some(job.quiet_from_ms));
            self.totals.quiet += quiet.len();
            if quiet.len() > 0 {
                self.quiet_sizes.insert((quiet.len(), job.principal.clone()));
                self.quiet.insert(job.principal.clone(), quiet);
            }
        }
    }

    /// A principal's oldest quiet job with a single run, if it has too many of those.
    pub(super) fn surplus_single(&self, principal: &Principal) -> Option<ResourceName> {
        let singles = &self.quiet.get(principal)?.singles;
        singles.first().filter(|_| singles.len() > SINGLES_MAX).map(|((_, name), ())| name.clone())
    }

    /// The next job for a sweep at the stamp `now_ms`, if `quiet_max` quiet jobs are kept. The sweep
    /// makes a blocking job quiet, and forgets a quiet one.
    ///
    /// Beyond that number, the principal with the most gives one up, so it cannot push out the jobs of
    /// a smaller one.
    pub(super) fn next_to_sweep(&self, now_ms: u64, quiet_max: u64) -> Option<ResourceName> {
        let largest = self.quiet_sizes.last().filter(|_| self.totals.quiet as u64 > quiet_max);
        let next = match largest.and_then(|(_, principal)| self.quiet.get(principal)) {
            Some(quiet) => quiet.singles.first().or(quiet.others.first()),
            None => self.by_swept_at.first().filter(|((at_ms, _), ())| *at_ms <= now_ms),
        };
        next.map(|((_, resource), ())| resource.clone())
    }

    /// Whether the indexes and totals are those that the jobs imply.
    pub(crate) fn is_sound(&self) -> bool {
        let mut anew = Self::default();
        self.iter().for_each(|job| anew.insert(job.clone()));
        *self == anew
    }
}

impl Quiet {
    fn len(&self) -> usize {
        self.singles.len() + self.others.len()
    }
}

impl Job {
    /// Whether the job is blocking or quiet.
    fn may_go(&self) -> bool {
        !self.is_pinned() && self.live_run().is_none()
    }

    fn failed_at_ms(&self) -> Option<u64> {
        self.last_failure_at_ms.filter(|_| self.last_ended_run().is_some_and(Run::is_bad))
    }

    /// The stamp from which a sweep changes the job, even if there is room for it.
    fn swept_at_ms(&self) -> Option<u64> {
        let after_ms = if self.is_quiet { SINGLE_KEPT_MS } else { 0 };
        let is_swept = self.may_go() && (!self.is_quiet || self.runs.len() == 1);
        is_swept.then(|| self.quiet_from_ms.saturating_add(after_ms))
    }

    /// What the job takes of the service's bounds.
    pub(crate) fn used(&self) -> Used {
        let is_blocking = self.may_go() && !self.is_quiet;
        Used { grants: is_blocking.into(), jobs: self.is_pinned().into(), ..Used::default() }
    }

    fn text_bytes(&self) -> usize {
        let periods = self.runs.iter().filter_map(|run| Some(run.period.as_ref()?.as_str()));
        let clients = self.runs.iter().map(|run| run.client.as_str());
        periods.chain(clients).chain([self.resource.as_str()]).map(str::len).sum()
    }
}
