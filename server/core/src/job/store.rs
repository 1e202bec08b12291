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

#[derive(Debug, Clone, Default)]
pub(crate) struct Jobs {
    by_name: CowMap<ResourceName, Arc<Job>>,
    /// The names for each [`JobState`]. That of `Overdue` stays empty, because it depends on the
    /// date.
    pub(super) by_state: [CowMap<ResourceName, ()>; JobState::ALL.len()],
    /// The jobs with an alert, by the date from which they are overdue.
    pub(super) by_overdue_at: ByTime,
    /// The jobs whose last ended run has failed or was lost, by the date of that end.
    pub(super) by_failed_at: ByTime,
    /// What a sweep must do, by the stamp from which it is due.
    due: CowMap<(u64, ResourceName), Due>,
    /// The quiet jobs of each principal, in the order in which they are forgotten.
    quiet: BTreeMap<Principal, Quiet>,
    /// Those principals, by their number of quiet jobs.
    quiet_sizes: BTreeSet<(usize, Principal)>,
    pub(crate) totals: Totals,
}

#[derive(Debug, Clone, Default)]
struct Quiet {
    singles: ByTime,
    others: ByTime,
}

/// What a sweep does to a job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Due {
    Quiet,
    Forget,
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
        let at = |ms| (ms, job.resource.clone());
        self.by_state[job.state_of_runs() as usize].insert(job.resource.clone(), ());
        if let Some(alert) = job.alert {
            self.by_overdue_at.insert(at(alert.overdue_at_ms), ());
        }
        if let Some(failed_at_ms) = job.failed_at_ms() {
            self.by_failed_at.insert(at(failed_at_ms), ());
        }
        if let Some((from_ms, due)) = job.due() {
            self.due.insert(at(from_ms), due);
        }
        self.change_quiet(&job, |names| names.insert(at(job.quiet_from_ms), ()));
        self.totals.used += job.used();
        self.totals.runs += job.runs.len();
        self.totals.text_bytes += job.text_bytes();
        self.by_name.insert(job.resource.clone(), job);
    }

    pub(super) fn remove(&mut self, resource: &ResourceName) -> Option<Arc<Job>> {
        let job = self.by_name.remove(resource)?;
        let at = |ms| (ms, job.resource.clone());
        self.by_state[job.state_of_runs() as usize].remove(resource);
        if let Some(alert) = job.alert {
            self.by_overdue_at.remove(&at(alert.overdue_at_ms));
        }
        if let Some(failed_at_ms) = job.failed_at_ms() {
            self.by_failed_at.remove(&at(failed_at_ms));
        }
        if let Some((from_ms, _)) = job.due() {
            self.due.remove(&at(from_ms));
        }
        self.change_quiet(&job, |names| names.remove(&at(job.quiet_from_ms)));
        self.totals.used -= job.used();
        self.totals.runs -= job.runs.len();
        self.totals.text_bytes -= job.text_bytes();
        Some(job)
    }

    /// If the job is quiet, applies `change` to the index that it belongs in.
    fn change_quiet(&mut self, job: &Job, change: impl FnOnce(&mut ByTime) -> Option<()>) {
        if !job.may_go() || !job.is_quiet {
            return;
        }
        let quiet = self.quiet.entry(job.principal.clone()).or_default();
        let before = quiet.len();
        change(if job.runs.len() == 1 { &mut quiet.singles } else { &mut quiet.others });
        self.totals.quiet = self.totals.quiet + quiet.len() - before;
        self.quiet_sizes.remove(&(before, job.principal.clone()));
        if quiet.len() == 0 {
            self.quiet.remove(&job.principal);
        } else {
            self.quiet_sizes.insert((quiet.len(), job.principal.clone()));
        }
    }

    /// A principal's oldest quiet job with a single run, if it has too many of those.
    pub(super) fn surplus_single(&self, principal: &Principal) -> Option<ResourceName> {
        let singles = &self.quiet.get(principal)?.singles;
        singles.first().filter(|_| singles.len() > SINGLES_MAX).map(|((_, name), ())| name.clone())
    }

    /// The next thing for a sweep to do at the stamp `now_ms`, if `quiet_max` quiet jobs are kept.
    ///
    /// Beyond that number, the principal with the most gives one up, so it cannot push out the jobs of
    /// a smaller one.
    pub(super) fn next_due(&self, now_ms: u64, quiet_max: u64) -> Option<(ResourceName, Due)> {
        let largest = self.quiet_sizes.last().filter(|_| self.totals.quiet as u64 > quiet_max);
        if let Some((_, principal)) = largest {
            let quiet = self.quiet.get(principal)?;
            let ((_, resource), ()) = quiet.singles.first().or(quiet.others.first())?;
            return Some((resource.clone(), Due::Forget));
        }
        let ((from_ms, resource), due) = self.due.first()?;
        (*from_ms <= now_ms).then(|| (resource.clone(), *due))
    }

    /// Whether the indexes and totals are those that the jobs imply.
    pub(crate) fn is_sound(&self) -> bool {
        fn same<K: Ord + Clone, V: Clone + PartialEq>(a: &CowMap<K, V>, b: &CowMap<K, V>) -> bool {
            a.iter().eq(b.iter())
        }
        let mut anew = Self::default();
        self.iter().for_each(|job| anew.insert(job.clone()));
        let mut quiet = self.quiet.values().zip(anew.quiet.values());
        self.totals == anew.totals
            && self.by_state.iter().zip(&anew.by_state).all(|(a, b)| same(a, b))
            && same(&self.by_overdue_at, &anew.by_overdue_at)
            && same(&self.by_failed_at, &anew.by_failed_at)
            && same(&self.due, &anew.due)
            && self.quiet.keys().eq(anew.quiet.keys())
            && self.quiet_sizes == anew.quiet_sizes
            && quiet.all(|(a, b)| same(&a.singles, &b.singles) && same(&a.others, &b.others))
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

    fn due(&self) -> Option<(u64, Due)> {
        if !self.may_go() {
            return None;
        }
        if !self.is_quiet {
            return Some((self.quiet_from_ms, Due::Quiet));
        }
        let is_single = self.runs.len() == 1;
        is_single.then(|| (self.quiet_from_ms.saturating_add(SINGLE_KEPT_MS), Due::Forget))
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
