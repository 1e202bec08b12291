//! The *figures*: the counts and latency histograms that are recorded for a span of time. They can
//! all be merged, over time and over nodes.
//!
//! Requests are counted by domain, in a [`Tally`] each. Clients choose the names of domains, so
//! only [`DOMAINS_MAX`] domains get their own tally, and the rest share one.
//!
//! The journal stores these types with postcard, so do not reorder their fields.

use super::histogram::Histogram;
use super::places::Configured;
use leasehold_util::name_form::hash_form;
use leasehold_wire::api::{RefusalKind, Stage};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

/// The most domains that have figures of their own at one time, and in one response.
pub(crate) const DOMAINS_MAX: usize = 32;
/// This many of the busiest domains keep their own figures even if domains with settings would take
/// all the room. Otherwise an operator could not see which domain floods the service.
const BUSIEST_KEPT: usize = 4;
/// The key under which all other domains are counted together. No domain has this name.
pub(crate) const OTHER: &str = "";

/// A duration that is measured by domain.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub enum Measure {
    /// The latency of an acquire, without its time in the queue.
    Acquire,
    /// The latency of a release.
    Release,
    /// The latency of a renewal.
    Renew,
    /// The time in a queue.
    Wait,
}

/// Why a request was refused: the kind of refusal, and one of a fixed set of reasons.
pub(crate) type Reason = (RefusalKind, Cow<'static, str>);

/// The requests of one domain, or of several.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Tally {
    pub(crate) requests: u64,
    pub(crate) expired: u64,
    pub(crate) refused: BTreeMap<Reason, u64>,
    /// Indexed by [`Measure`].
    pub(crate) timings: [Histogram; 4],
    pub(crate) holds: Holds,
}

/// The hold times and the number of holders in a domain, without the locks of leader elections. The
/// leader samples the holders once a second.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Holds {
    /// The hold times of released grants.
    pub(crate) times: Histogram,
    /// The sum of the samples of the number of holders.
    pub(crate) holder_seconds: u64,
    /// In how many samples the number of holders was limited, because they held their locks for
    /// longer than the domain's hold target.
    pub(crate) limited_seconds: u64,
    /// The sum of the limits in those samples.
    pub(crate) limit_sum: u64,
}

impl Holds {
    fn merge(&mut self, other: &Self) {
        self.times.merge(&other.times);
        self.holder_seconds = self.holder_seconds.saturating_add(other.holder_seconds);
        self.limited_seconds = self.limited_seconds.saturating_add(other.limited_seconds);
        self.limit_sum = self.limit_sum.saturating_add(other.limit_sum);
    }

    /// The mean limit on the holders, over the seconds in which there was a limit.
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

    /// Merges only the number of requests and the refusals.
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
    /// The durations of the stages of a write, indexed by [`Stage`].
    pub(crate) stages: [Histogram; Stage::ALL.len()],
    /// The highest number of locks that the leader has sampled.
    pub(crate) locks: Option<u64>,
    /// The highest number of waiters that the leader has sampled.
    pub(crate) waiters: Option<u64>,
}

impl Service {
    /// Whether policies have evaluated any request in this time.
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

    /// If there are more than [`DOMAINS_MAX`] domains, merges the surplus into [`OTHER`]. The few
    /// busiest domains are kept first, then the `configured` ones (those with settings of their
    /// own), and then the busiest of the rest.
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

    /// The domains, sorted by their number of requests.
    ///
    /// Among domains whose names differ only in numbers and ids, the requests of the second count
    /// half, those of the third a third, and so on. So many domains such as `job-1` and `job-2` do
    /// not push out one rare domain with a name of its own.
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
