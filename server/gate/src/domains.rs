//! Keeps a queue of requests for each domain, and serves the queues by weighted round robin.
//!
//! A *request* is an acquire or a new lease, and a *domain* is the part of a lock's name before the
//! first slash. Each domain has a weight, called its `share`. In its *turn*, a domain may put that
//! many requests into the batch that is being *cut* (filled) for the Raft log, and then the next
//! domain follows. So one domain's long queue does not delay the requests of the others.
//!
//! This module also counts each domain's requests *in flight*, which are queued or in a batch that
//! has not ended, and measures its *demand* in requests per second. From the demand, a periodic
//! *review* in `floods` finds the domains that *flood*: they ask for more than their share of an
//! overloaded log. The other active domains are a flood's *neighbours*.

mod floods;

pub(crate) use floods::Capacity;

use crate::cost::NeighbourClass;
use crate::types::{DomainStatus, Place, Request};
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How often the demand is measured, and the floods are determined.
const REVIEW_EVERY: Duration = Duration::from_millis(250);
/// A domain without requests in flight is forgotten this long after its last request. Until then it
/// counts as a neighbour.
const IDLE_AFTER: Duration = Duration::from_secs(2);
/// How many domains without a request in flight are remembered. Clients choose the names, so
/// without a bound they could fill the memory.
const IDLE_MAX: usize = 256;
/// How many domains the status lists.
const SHOWN_MAX: usize = 32;

/// How many requests of each domain one batch has. A domain can appear more than once.
pub(crate) type InFlightByDomain = Vec<(Arc<str>, usize)>;

/// A request in its domain's queue.
#[derive(Debug)]
pub(crate) struct Queued<T> {
    pub(crate) work: T,
    pub(crate) since: Instant,
    pub(crate) deadline: Option<Instant>,
    /// The request may enter a batch only once this many releases have ever left their queue. That
    /// keeps it behind a queued release that may free its lock. It is 0 if the order does not
    /// matter.
    pub(crate) releases_before: u64,
    /// A refusal could cost the client a grant or a place in a lock's queue ([`Request::exempt`]).
    /// So the request stays when an overlong queue is shortened.
    exempt: bool,
    /// Rises with each queued request, so a queue can be searched by it.
    number: u64,
}

#[derive(Debug)]
struct Domain<T> {
    name: Arc<str>,
    queue: VecDeque<Queued<T>>,
    /// The requests that are queued, or in a batch that has not ended.
    in_flight: usize,
    share: u32,
    /// The setting `strict_latency`: a flood elsewhere may hardly raise this domain's latency.
    strict: bool,
    /// How many more requests the domain may put into a batch in its current or next turn. `None`
    /// if the domain is not in [`Domains::turns`].
    turn: Option<u32>,
    demand: Demand,
    /// When the domain's last request arrived.
    seen: Instant,
    floods: bool,
}

/// A moving average of the requests per second, including refused requests.
#[derive(Debug, Default)]
struct Demand {
    since_review: u32,
    per_second: f64,
}

impl Demand {
    fn review(&mut self, seconds: f64) {
        let rate = f64::from(std::mem::take(&mut self.since_review)) / seconds;
        // The weight of the old average halves with each `REVIEW_EVERY` that has passed.
        let old = 0.5_f64.powf(seconds / REVIEW_EVERY.as_secs_f64());
        self.per_second = old * self.per_second + (1.0 - old) * rate;
    }
}

/// The figures of one domain that decide whether its next request is admitted.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Standing {
    pub(crate) in_flight: usize,
    pub(crate) queued: usize,
    /// The domain's fraction of the total weight of all domains that have a request in flight. The
    /// domain itself is always included in the total.
    pub(crate) part: f64,
    pub(crate) floods: bool,
    /// Whether the domain is known from earlier requests, and does not flood.
    pub(crate) is_non_flooding: bool,
}

/// What [`Domains::cut`] does with the first request of a domain's queue.
pub(crate) enum Pick {
    Take,
    Refuse,
    /// Leave this domain's requests for the next batch, and go on with the other domains.
    Skip,
    /// The batch is full.
    Stop,
}

#[derive(Debug)]
pub(crate) struct Domains<T> {
    all: BTreeMap<Arc<str>, Domain<T>>,
    /// The order of the round robin. The domain whose turn it is comes first.
    turns: VecDeque<Arc<str>>,
    totals: Totals,
    /// The number of the last request that was queued.
    numbered: u64,
    demand: Demand,
    reviewed: Instant,
    /// While the log is overloaded, its capacity in requests per second. Otherwise `None`.
    overloaded: Option<f64>,
    /// A domain that counts as a flood because its queue grew suddenly, before any review has found
    /// an overload, and the time at which that began.
    onset: Option<(Arc<str>, Instant)>,
    has_neighbours: bool,
    /// While each batch takes only a few requests of floods, the class of the neighbour that needs
    /// the most protection from them. Otherwise `None`.
    throttled_for: Option<NeighbourClass>,
}

#[derive(Debug, Default)]
struct Totals {
    queued: usize,
    in_flight: usize,
    /// The part of `in_flight` that belongs to flooding domains.
    flood_in_flight: usize,
    /// The number of domains that have a request in flight.
    active: usize,
    /// The total weight of the active domains.
    shares: u64,
}

impl Totals {
    /// Sets a domain's count of requests in flight and its weight, and updates the totals to match.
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

    /// Whether some domain does not flood, while the log is overloaded or a flood is beginning.
    pub(crate) fn has_neighbours(&self) -> bool {
        self.has_neighbours
    }

    /// The requests per second of all domains, including refused requests.
    pub(crate) fn demand(&self) -> f64 {
        self.demand.per_second
    }

    /// The most demanding neighbour for whose sake the floods get only a few requests into each
    /// batch. `None` if floods are not throttled.
    pub(crate) fn throttled_for(&self) -> Option<NeighbourClass> {
        self.throttled_for
    }

    /// Returns the domain's name if it floods while others do not, so that a refusal can blame it.
    pub(crate) fn flooding_name(&self, name: &str) -> Option<Arc<str>> {
        let domain = self.all.get(name).filter(|domain| domain.floods && self.has_neighbours)?;
        (name != Request::NO_DOMAIN).then(|| domain.name.clone())
    }

    /// The weight of a domain and whether it has `strict_latency`, as of its last request.
    pub(crate) fn settings(&self, name: &str) -> Option<(u32, bool)> {
        self.all.get(name).map(|domain| (domain.share, domain.strict))
    }

    /// Returns a domain's figures. If `share` is `None`, the weight of its last request is used.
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
            // A queue that grew suddenly may be only a burst. So a domain gets the lower limit of a
            // flood only once a review has found the log overloaded.
            floods: self.overloaded.is_some() && known.is_some_and(|domain| domain.floods),
            is_non_flooding: known.is_some_and(|domain| !domain.floods),
        }
    }

    /// Adds a refused request to the demand. If too many idle domains are remembered already, the
    /// request of an unknown domain counts only in the total.
    pub(crate) fn count(&mut self, request: &Request<'_>, now: Instant) {
        if self.all.len() < self.totals.active + IDLE_MAX || self.all.contains_key(request.domain) {
            self.ask(request, now);
        } else {
            self.demand.since_review = self.demand.since_review.saturating_add(1);
        }
    }

    /// Adds a request to the demand, and stores its domain's settings. Creates the domain if it is
    /// new.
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

    /// Offers the queued requests to `pick` in the order of the round robin, each with whether its
    /// domain floods, and moves them to `taken` or `refused`. Returns how many were taken from each
    /// domain, which the caller passes to [`Self::free`] when the batch has ended.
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
        // The skipped domains keep their places at the front for the next batch.
        skipped.into_iter().rev().for_each(|name| self.turns.push_front(name));
        in_flight
    }

    /// Stops counting the requests of a batch that has ended as in flight.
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

    /// The domains that may have queued requests, in the reverse order of their turns.
    pub(crate) fn waiting(&self) -> Vec<Arc<str>> {
        self.turns.iter().rev().cloned().collect()
    }

    /// Removes and returns a domain's queued requests beyond the oldest `keep`, except exempt ones.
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
