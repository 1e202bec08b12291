//! The requests by domain: how many are in flight, their turns, and which domains flood.

mod floods;

pub(crate) use floods::Capacity;

use crate::cost::NeighbourClass;
use crate::types::{DomainStatus, Place, Request};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How often demand is measured.
const REVIEW_EVERY: Duration = Duration::from_millis(250);
/// A domain is a neighbour for this long after its last request.
const IDLE_AFTER: Duration = Duration::from_secs(2);
/// Domains that are remembered without a request in flight.
const IDLE_MAX: usize = 256;
const SHOWN_MAX: usize = 32;

/// The requests of one batch, by domain.
pub(crate) type InFlightByDomain = Vec<(Arc<str>, usize)>;

#[derive(Debug)]
pub(crate) struct Queued<T> {
    pub(crate) work: T,
    pub(crate) since: Instant,
    pub(crate) deadline: Option<Instant>,
    /// The releases that must be cut before it.
    pub(crate) releases_before: u64,
    exempt: bool,
    number: u64,
}

#[derive(Debug)]
struct Domain<T> {
    name: Arc<str>,
    queue: VecDeque<Queued<T>>,
    /// Queued or in flight.
    in_flight: usize,
    share: u32,
    strict: bool,
    /// The requests that are left of its turn; `None` if it is not in line for one.
    turn: Option<u32>,
    demand: Demand,
    seen: Instant,
    floods: bool,
}

#[derive(Debug, Default)]
struct Demand {
    since_review: u32,
    per_second: f64,
}

impl Demand {
    fn review(&mut self, seconds: f64) {
        let rate = f64::from(std::mem::take(&mut self.since_review)) / seconds;
        // After one period the old rate counts for half.
        let old = 0.5_f64.powf(seconds / REVIEW_EVERY.as_secs_f64());
        self.per_second = old * self.per_second + (1.0 - old) * rate;
    }
}

/// What a domain has, for the decision on its next request.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Standing {
    pub(crate) in_flight: usize,
    pub(crate) queued: usize,
    /// Its part of the shares of all domains that have a request in flight, itself included.
    pub(crate) part: f64,
    pub(crate) floods: bool,
    /// It has asked before, and does not flood.
    pub(crate) is_non_flooding: bool,
}

/// What a cut does with the next request.
pub(crate) enum Pick {
    Take,
    Refuse,
    /// The domain waits for the next batch.
    Skip,
    Stop,
}

#[derive(Debug)]
pub(crate) struct Domains<T> {
    all: BTreeMap<Arc<str>, Domain<T>>,
    /// Weighted round robin: the domain whose turn it is comes first.
    turns: VecDeque<Arc<str>>,
    totals: Totals,
    numbered: u64,
    demand: Demand,
    reviewed: Instant,
    /// The capacity at which the overload began, while it lasts.
    overloaded: Option<f64>,
    /// The domain whose queue has last jumped, and when.
    onset: Option<(Arc<str>, Instant)>,
    has_neighbours: bool,
    throttled_for: Option<NeighbourClass>,
}

#[derive(Debug, Default)]
struct Totals {
    queued: usize,
    in_flight: usize,
    /// Those of floods among them.
    flood_in_flight: usize,
    /// The domains that have a request in flight, and their shares.
    active: usize,
    shares: u64,
}

impl Totals {
    fn set_in_flight<T>(&mut self, domain: &mut Domain<T>, in_flight: usize, share: u32) {
        let (was, is) = (domain.in_flight > 0, in_flight > 0);
        self.in_flight = self.in_flight + in_flight - domain.in_flight;
        if domain.floods {
            self.flood_in_flight = self.flood_in_flight + in_flight - domain.in_flight;
        }
        self.active = self.active + usize::from(is) - usize::from(was);
        self.shares += u64::from(is) * u64::from(share);
        self.shares -= u64::from(was) * u64::from(domain.share);
        (domain.in_flight, domain.share) = (in_flight, share);
    }

    fn remove<T>(&mut self, domain: &mut Domain<T>, index: usize) -> Option<T> {
        let queued = domain.queue.remove(index)?;
        self.queued -= 1;
        self.set_in_flight(domain, domain.in_flight - 1, domain.share);
        Some(queued.work)
    }
}

impl<T> Domains<T> {
    pub(crate) fn new(now: Instant) -> Self {
        Self {
            all: BTreeMap::new(),
            turns: VecDeque::new(),
            totals: Totals::default(),
            numbered: 0,
            demand: Demand::default(),
            reviewed: now,
            overloaded: None,
            onset: None,
            has_neighbours: false,
            throttled_for: None,
        }
    }

    pub(crate) fn queued(&self) -> usize {
        self.totals.queued
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.totals.in_flight
    }

    pub(crate) fn non_flooding_in_flight(&self) -> usize {
        self.totals.in_flight - self.totals.flood_in_flight
    }

    /// Whether the log is overloaded while some domain is not flooding.
    pub(crate) fn has_neighbours(&self) -> bool {
        self.has_neighbours
    }

    /// Requests a second, refused ones included.
    pub(crate) fn demand(&self) -> f64 {
        self.demand.per_second
    }

    /// The neighbours for whom floods get short batches, if any.
    pub(crate) fn throttled_for(&self) -> Option<NeighbourClass> {
        self.throttled_for
    }

    /// The name of a domain that floods while others do not.
    pub(crate) fn flooding_name(&self, name: &str) -> Option<Arc<str>> {
        let domain = self.all.get(name).filter(|domain| domain.floods && self.has_neighbours)?;
        (name != Request::NO_DOMAIN).then(|| domain.name.clone())
    }

    /// The share of a domain, and whether it is strict.
    pub(crate) fn settings(&self, name: &str) -> Option<(u32, bool)> {
        self.all.get(name).map(|domain| (domain.share, domain.strict))
    }

    /// `share` is `None` for the one that the domain had.
    pub(crate) fn standing(&self, name: &str, share: Option<u32>) -> Standing {
        let known = self.all.get(name);
        let had = known.map_or(1, |domain| domain.share);
        let (in_flight, share) =
            (known.map_or(0, |domain| domain.in_flight), share.unwrap_or(had).max(1));
        let others = self.totals.shares - u64::from(in_flight > 0) * u64::from(had);
        Standing {
            in_flight,
            queued: known.map_or(0, |domain| domain.queue.len()),
            part: f64::from(share) / (others as f64 + f64::from(share)),
            // An onset may be a mere burst, and lowers no limit.
            floods: self.overloaded.is_some() && known.is_some_and(|domain| domain.floods),
            is_non_flooding: known.is_some_and(|domain| !domain.floods),
        }
    }

    /// Counts a request that was refused.
    pub(crate) fn count(&mut self, request: &Request<'_>, now: Instant) {
        if self.all.len() < self.totals.active + IDLE_MAX || self.all.contains_key(request.domain) {
            self.ask(request, now);
        } else {
            self.demand.since_review = self.demand.since_review.saturating_add(1);
        }
    }

    fn ask(&mut self, request: &Request<'_>, now: Instant) -> (&mut Domain<T>, &mut Totals) {
        if !self.all.contains_key(request.domain) {
            let domain = Domain {
                name: request.domain.into(),
                queue: VecDeque::new(),
                in_flight: 0,
                share: 1,
                strict: false,
                turn: None,
                demand: Demand::default(),
                seen: now,
                floods: false,
            };
            self.all.insert(domain.name.clone(), domain);
        }
        let domain = self.all.get_mut(request.domain).expect("it was inserted");
        for demand in [&mut domain.demand, &mut self.demand] {
            demand.since_review = demand.since_review.saturating_add(1);
        }
        (domain.seen, domain.strict) = (now, request.strict);
        self.totals.set_in_flight(domain, domain.in_flight, request.share.max(1));
        (domain, &mut self.totals)
    }

    pub(crate) fn push(
        &mut self,
        request: &Request<'_>,
        work: T,
        releases_before: u64,
        now: Instant,
    ) -> Place {
        self.numbered += 1;
        let (number, Request { deadline, exempt, .. }) = (self.numbered, *request);
        let (domain, totals) = self.ask(request, now);
        domain.queue.push_back(Queued {
            work,
            since: now,
            deadline,
            releases_before,
            exempt,
            number,
        });
        totals.queued += 1;
        totals.set_in_flight(domain, domain.in_flight + 1, domain.share);
        let place = Place { domain: domain.name.clone(), number };
        if domain.turn.is_none() {
            domain.turn = Some(domain.share);
            self.turns.push_back(place.domain.clone());
        }
        place
    }

    pub(crate) fn withdraw(&mut self, place: &Place) -> Option<T> {
        let domain = self.all.get_mut(&place.domain)?;
        let index = domain.queue.binary_search_by_key(&place.number, |it| it.number).ok()?;
        self.totals.remove(domain, index)
    }

    /// Offers the requests to `pick` in turns, with whether their domain floods. Returns the requests
    /// of those that it has taken.
    pub(crate) fn cut(
        &mut self,
        mut pick: impl FnMut(&Queued<T>, bool) -> Pick,
        taken: &mut Vec<T>,
        refused: &mut Vec<T>,
    ) -> InFlightByDomain {
        let (mut in_flight, mut skipped) = (InFlightByDomain::new(), Vec::new());
        'turns: while let Some(domain) = self.turns.front().and_then(|it| self.all.get_mut(it)) {
            while let (Some(next), Some(turn @ 1..)) = (domain.queue.front(), domain.turn) {
                match pick(next, domain.floods) {
                    Pick::Take => {
                        taken.extend(domain.queue.pop_front().map(|queued| queued.work));
                        (self.totals.queued, domain.turn) =
                            (self.totals.queued - 1, Some(turn - 1));
                        match in_flight.last_mut() {
                            Some((name, count)) if Arc::ptr_eq(name, &domain.name) => *count += 1,
                            _ => in_flight.push((domain.name.clone(), 1)),
                        }
                    }
                    Pick::Refuse => refused.extend(self.totals.remove(domain, 0)),
                    Pick::Skip => {
                        skipped.extend(self.turns.pop_front());
                        continue 'turns;
                    }
                    Pick::Stop => break 'turns,
                }
            }
            domain.turn = (!domain.queue.is_empty()).then_some(domain.share);
            match domain.turn {
                Some(_) => self.turns.rotate_left(1),
                None => drop(self.turns.pop_front()),
            }
        }
        skipped.into_iter().rev().for_each(|name| self.turns.push_front(name));
        in_flight
    }

    pub(crate) fn free(&mut self, in_flight: InFlightByDomain) {
        for (name, count) in in_flight {
            let is_crowded = self.all.len() >= self.totals.active + IDLE_MAX;
            let Some(domain) = self.all.get_mut(&name) else { continue };
            self.totals.set_in_flight(domain, domain.in_flight - count, domain.share);
            if is_crowded && domain.in_flight == 0 && domain.turn.is_none() {
                self.all.remove(&name);
            }
        }
    }

    /// The domains that may have queued requests, the last in line first.
    pub(crate) fn waiting(&self) -> Vec<Arc<str>> {
        self.turns.iter().rev().cloned().collect()
    }

    /// Removes the newest requests of a domain until `keep` are left, or only exempt ones beyond.
    pub(crate) fn trim(&mut self, name: &str, keep: usize) -> Vec<T> {
        let Some(domain) = self.all.get_mut(name) else { return Vec::new() };
        let mut removed = Vec::new();
        for index in (keep..domain.queue.len()).rev() {
            if !domain.queue[index].exempt {
                removed.extend(self.totals.remove(domain, index));
            }
        }
        removed
    }

    pub(crate) fn drain(&mut self) -> Vec<T> {
        let mut all = Vec::new();
        self.cut(|_, _| Pick::Refuse, &mut Vec::new(), &mut all);
        all
    }

    pub(crate) fn status(&self) -> Vec<DomainStatus> {
        let status = |domain: &Domain<T>| DomainStatus {
            domain: domain.name.clone(),
            in_flight: domain.in_flight,
            demand: domain.demand.per_second,
            floods: domain.floods,
        };
        let mut all: Vec<_> = self.all.values().map(status).collect();
        all.sort_by(|a, b| b.demand.total_cmp(&a.demand));
        all.truncate(SHOWN_MAX);
        all
    }
}
