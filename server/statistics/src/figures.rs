//! What is counted in a span of time. All of it can be added up, over time and over nodes.
//!
//! The journal stores these types, so the order of their fields is its format.

use super::histogram::Histogram;
use super::places::Configured;
use leasehold_util::name_form::hash_form;
use leasehold_wire::api::{RefusalKind, Stage};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

/// The domains that have figures of their own at one time, and in one answer.
pub(crate) const DOMAINS_MAX: usize = 32;
/// So many of the busiest come before the configured domains, so that a flood keeps its name.
const BUSIEST_KEPT: usize = 4;
/// Stands for all other domains. No domain has this name.
pub(crate) const OTHER: &str = "";

/// A duration that is measured by domain.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum Measure {
    /// An acquire, without its wait.
    Acquire,
    /// A release.
    Release,
    /// A renewal.
    Renew,
    /// The time in a queue.
    Wait,
}

/// One of a closed set of words, with its kind.
pub(crate) type Reason = (RefusalKind, Cow<'static, str>);

/// The requests of one domain, or of several.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Tally {
    pub(crate) requests: u64,
    pub(crate) expired: u64,
    pub(crate) refused: BTreeMap<Reason, u64>,
    /// By [`Measure`].
    pub(crate) timings: [Histogram; 4],
    /// They follow all other figures, where release 0.7.0 neither writes nor reads them.
    #[serde(skip)]
    pub(crate) holds: Holds,
}

/// The holders of a domain, apart from elections. The leader samples them once a second.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Holds {
    /// The hold times of released grants.
    pub(crate) times: Histogram,
    /// The sum of the samples of the number of holders.
    pub(crate) holder_seconds: u64,
    /// How many samples found the domain limited, and the sum of their limits.
    pub(crate) limited_seconds: u64,
    pub(crate) limit_sum: u64,
}

impl Holds {
    fn merge(&mut self, other: &Self) {
        self.times.merge(&other.times);
        self.holder_seconds = self.holder_seconds.saturating_add(other.holder_seconds);
        self.limited_seconds = self.limited_seconds.saturating_add(other.limited_seconds);
        self.limit_sum = self.limit_sum.saturating_add(other.limit_sum);
    }

    /// The mean limit of the seconds in which there was one.
    pub(crate) fn limit(&self) -> Option<u64> {
        self.limit_sum.checked_div(self.limited_seconds)
    }
}

impl Tally {
    pub(crate) fn is_empty(&self) -> bool {
        self.requests == 0
            && self.expired == 0
            && self.timings[Measure::Wait as usize].percentiles().count == 0
            && self.holds.times.count() == 0
            && self.holds.holder_seconds + self.holds.limited_seconds == 0
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        self.merge_timings(other);
        self.add_refused(other);
    }

    /// Merges all but the timings.
    pub(crate) fn merge_counts(&mut self, other: &Self) {
        self.requests = self.requests.saturating_add(other.requests);
        self.add_refused(other);
    }

    /// Merges all but the refusals.
    pub(crate) fn merge_timings(&mut self, other: &Self) {
        self.requests = self.requests.saturating_add(other.requests);
        self.expired = self.expired.saturating_add(other.expired);
        self.timings.iter_mut().zip(&other.timings).for_each(|(own, more)| own.merge(more));
        self.holds.merge(&other.holds);
    }

    fn add_refused(&mut self, other: &Self) {
        for (reason, more) in &other.refused {
            let count = self.refused.entry(reason.clone()).or_default();
            *count = count.saturating_add(*more);
        }
    }
}

/// The figures that belong to no domain.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Service {
    pub(crate) stages: [Histogram; Stage::ALL.len()],
    pub(crate) locks: Option<u64>,
    pub(crate) waiters: Option<u64>,
}

impl Service {
    pub(crate) fn has_evaluated(&self) -> bool {
        self.stages[Stage::Policy as usize].count() > 0
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        self.stages.iter_mut().zip(&other.stages).for_each(|(own, more)| own.merge(more));
        self.locks = self.locks.max(other.locks);
        self.waiters = self.waiters.max(other.waiters);
    }
}

/// Tallies by domain.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Domains {
    pub(crate) tallies: BTreeMap<String, Tally>,
    /// Whether a domain was counted as [`OTHER`].
    pub(crate) capped: bool,
}

impl Domains {
    pub(crate) fn merge(&mut self, other: &Self, merge: fn(&mut Tally, &Tally)) {
        self.capped |= other.capped;
        for (domain, tally) in &other.tallies {
            merge(self.tallies.entry(domain.clone()).or_default(), tally);
        }
    }

    /// Counts all but the configured and the busiest domains as [`OTHER`].
    pub(crate) fn cap(&mut self, configured: &Configured) {
        let mut ranked = self.busiest_first();
        if ranked.len() <= DOMAINS_MAX {
            return;
        }
        ranked[BUSIEST_KEPT..].sort_by_key(|domain| !configured.contains(domain.as_str()));
        for domain in &ranked[DOMAINS_MAX..] {
            let tally = self.tallies.remove(domain).unwrap_or_default();
            self.tallies.entry(OTHER.to_owned()).or_default().merge(&tally);
        }
        self.capped = true;
    }

    /// Among names that differ only in numbers and ids, the requests of the second count half, those
    /// of the third a third, and so on. So many ids do not outweigh one rare job.
    fn busiest_first(&self) -> Vec<String> {
        let mut named: Vec<_> = self.tallies.iter().filter(|(name, _)| *name != OTHER).collect();
        named.sort_by_key(|(_, tally)| Reverse(tally.requests));
        let mut turns: HashMap<u64, u64> = HashMap::new();
        let mut weighed = Vec::with_capacity(named.len());
        for (domain, tally) in named {
            let turn = turns.entry(hash_form(domain)).or_default();
            *turn += 1;
            weighed.push((Reverse(tally.requests / *turn), *turn, domain));
        }
        weighed.sort_unstable();
        weighed.into_iter().map(|(.., domain)| domain.clone()).collect()
    }
}
