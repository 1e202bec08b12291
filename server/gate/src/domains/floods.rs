//! Finds the domains that *flood*: they ask for more than their share of an overloaded Raft log.
//!
//! The other active domains are a flood's *neighbours*. To keep their latency low, floods are
//! *throttled*: each batch takes only a few of their requests, so that all batches stay short. A
//! flood is found in one of two ways:
//!
//! - The periodic *review* compares each domain's demand, in requests per second, with its share of
//!   the log's capacity.
//! - A review comes too late for the first batches of a flood. So before each batch, a queue that
//!   has grown suddenly is taken for the *onset* of a flood. Its domain is throttled until the
//!   queue turns out to be only a burst, or the reviews have had time to measure the demand.

use super::{Domain, Domains, IDLE_AFTER, REVIEW_EVERY};
use crate::cost::{CostModel, NeighbourClass, size};
use crate::types::Request;
use std::time::{Duration, Instant};

/// An overload ends only when the demand falls below this fraction of the capacity, so that the
/// state does not flap.
const RELIEF: f64 = 0.8;
/// Floods are throttled only while the neighbours ask for at most this fraction of the capacity.
/// Beyond it, short batches would leave a flood less than a third of the capacity, so the domains
/// only take turns. A neighbour with the setting `strict_latency` is protected regardless.
const NON_FLOODING_MAX: f64 = 0.25;
/// If short batches still give this fraction of the capacity, floods are throttled however much the
/// neighbours ask for.
const SHORT_IS_CHEAP: f64 = 0.7;
/// With random arrivals, a measured rate seldom exceeds the true rate by more than this multiple of
/// its square root.
const CHANCE: f64 = 4.0;
/// A queue has grown suddenly if it fills at this multiple of its domain's earlier demand.
const ONSET_FACTOR: f64 = 4.0;
/// The longest time for which an onset counts as a flood. By then the measured demand shows whether
/// the domain floods.
const ONSET_LASTS: Duration = Duration::from_millis(1_500);

/// What the log can serve, in requests per second, with three sizes of batches.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Capacity {
    /// With ordinary batches, whose size is chosen to keep requests within `delay_max`.
    pub(crate) paced: f64,
    /// With the short batches of a throttled flood, if no neighbour has `strict_latency`.
    pub(crate) short: f64,
    /// With batches of `batch_max` commands.
    pub(crate) peak: f64,
}

/// The lowest true rate for which random arrivals could plausibly give `measured_rate`.
fn less_chance(measured_rate: f64) -> f64 {
    measured_rate - CHANCE * measured_rate.sqrt()
}

impl<T> Domain<T> {
    fn demand_by_share(&self) -> f64 {
        self.demand.per_second / f64::from(self.share)
    }

    /// Whether the domain's queue is empty, or the domain has sent nothing for as long as the log
    /// would need to write that queue.
    ///
    /// A fixed time of silence would not do. Thousands of clients that ask for one lock stop
    /// reaching the gate as soon as the lock's queue is full, and yet the requests that are already
    /// queued can occupy a slow disk for a second.
    fn was_only_a_burst(&self, model: CostModel, now: Instant) -> bool {
        let silence = now.saturating_duration_since(self.seen).as_secs_f64();
        // Jitter can make the commands of small batches look expensive. An estimate that
        // extrapolates far beyond the measured sizes would then keep a harmless burst throttled.
        let queue_takes = model.estimate_capped(size(self.queue.len(), 0));
        self.queue.is_empty() || silence >= queue_takes
    }

    /// The protection from floods that this domain needs, or `None` if it is no neighbour. The
    /// requests for new leases name no lock, and so are queued under `NO_DOMAIN`. That is no
    /// neighbour, because the flooding clients may send them too.
    fn as_neighbour(&self) -> Option<NeighbourClass> {
        let is_neighbour = !self.floods && &*self.name != Request::NO_DOMAIN;
        is_neighbour.then_some(if self.strict {
            NeighbourClass::Strict
        } else {
            NeighbourClass::NonFlooding
        })
    }
}

impl<T> Domains<T> {
    pub(crate) fn is_due(&self, now: Instant) -> bool {
        now >= self.reviewed + REVIEW_EVERY
    }

    /// Updates the demand, forgets idle domains, and decides whether the log is overloaded and
    /// which domains flood. An overload begins when the demand exceeds the capacity while the log
    /// has a *backlog*: batch after batch leaves requests in the queues.
    pub(crate) fn review(
        &mut self,
        rates: Capacity,
        model: CostModel,
        has_backlog: bool,
        now: Instant,
    ) {
        let seconds = (now - std::mem::replace(&mut self.reviewed, now)).as_secs_f64();
        self.demand.review(seconds);
        self.all.retain(|_, domain| {
            domain.demand.review(seconds);
            domain.floods = false;
            domain.in_flight > 0 || domain.turn.is_some() || now < domain.seen + IDLE_AFTER
        });
        self.totals.flood_in_flight = 0;
        let demand = self.demand.per_second;
        let capacity = rates.paced;
        // While floods are throttled, all batches are short, and say less about the capacity than
        // the earlier long batches did. So the earlier value is kept, as long as the new estimate
        // is within a factor of two of it.
        let known =
            self.overloaded.filter(|known| self.throttled_for.is_some() && capacity < 2.0 * known);
        let capacity = known.map_or(capacity, |known| known.min(2.0 * capacity));
        let is_overloaded = match self.overloaded {
            Some(_) => demand > RELIEF * capacity,
            None => demand > capacity && has_backlog,
        };
        self.overloaded = is_overloaded.then_some(capacity);
        if is_overloaded {
            self.find_floods(Capacity { paced: capacity, ..rates });
        } else {
            (self.has_neighbours, self.throttled_for) = (false, None);
            self.restrain_onset(model, now);
        }
    }

    /// Marks as floods the domains that weighted max-min fairness would not serve in full, and
    /// decides whether they are throttled.
    ///
    /// It visits the domains from the lowest demand per weight to the highest. A domain does not
    /// flood if its demand fits into its share of the capacity that the domains before it leave.
    fn find_floods(&mut self, capacity: Capacity) {
        let mut domains: Vec<_> = self.all.values_mut().collect();
        domains.sort_by(|a, b| a.demand_by_share().total_cmp(&b.demand_by_share()));
        let greatest = domains.last().map_or(0.0, |domain| domain.demand_by_share());
        let mut shares: f64 = domains.iter().map(|domain| f64::from(domain.share)).sum();
        let peak_by_share = capacity.peak / shares;
        let mut non_flooding = 0.0;
        for domain in domains {
            let rate = domain.demand.per_second;
            let fits =
                domain.demand_by_share() <= (RELIEF * capacity.paced - non_flooding) / shares;
            // The estimates are noisy. So a domain that asks for at most half as much per weight as
            // the busiest one is judged leniently: against the peak capacity, and with its demand
            // reduced by what chance could explain.
            let is_modest = 2.0 * domain.demand_by_share() <= greatest
                && less_chance(rate) <= peak_by_share * f64::from(domain.share)
                && non_flooding + rate <= RELIEF * capacity.peak;
            domain.floods = !fits && !is_modest;
            if domain.floods {
                self.totals.flood_in_flight += domain.in_flight;
            } else {
                non_flooding += rate;
                shares -= f64::from(domain.share);
            }
        }
        let throttled_for = self.all.values().filter_map(Domain::as_neighbour).max();
        // A random peak in the neighbours' demand must not end the throttling. The flood's whole
        // queue would go into one long batch, and delay every neighbour.
        let has_short_batches = self.throttled_for.is_some();
        let asked = if has_short_batches { less_chance(non_flooding) } else { non_flooding };
        let is_affordable = asked <= NON_FLOODING_MAX * capacity.paced
            || capacity.short >= SHORT_IS_CHEAP * capacity.paced;
        self.has_neighbours = throttled_for.is_some();
        self.throttled_for =
            throttled_for.filter(|it| *it == NeighbourClass::Strict || is_affordable);
    }

    /// Starts an onset if the longest queue has more than `harmless` requests, has grown suddenly,
    /// holds two thirds of all queued requests, and its domain has a neighbour to protect.
    pub(crate) fn notice_onset(
        &mut self,
        harmless: usize,
        capacity: f64,
        model: CostModel,
        now: Instant,
    ) {
        if self.overloaded.is_some() {
            return;
        }
        self.restrain_onset(model, now);
        if self.has_neighbours || self.totals.queued <= harmless || self.all.len() < 2 {
            return;
        }
        let Some(longest) = self.all.values().max_by_key(|it| it.queue.len()) else { return };
        let Some(oldest) = longest.queue.front() else { return };
        let waited = now.saturating_duration_since(oldest.since).as_secs_f64();
        let rate = (longest.queue.len() as f64 / waited).min(capacity);
        let demand = longest.demand.per_second;
        // During a long disk sync, a review may already have counted the jump into the demand, so
        // that the rate no longer looks sudden. A demand above the capacity counts for that reason.
        let is_sudden = rate > ONSET_FACTOR * demand || demand > capacity;
        let dominates = 3 * longest.queue.len() >= 2 * self.totals.queued;
        if longest.queue.len() <= harmless || !is_sudden || !dominates {
            return;
        }
        self.onset = Some((longest.name.clone(), now));
        self.restrain_onset(model, now);
    }

    /// Marks the domain of the current onset as the only flood. Ends the onset instead if its time
    /// is over, if it was only a burst, or if there is no neighbour to protect.
    fn restrain_onset(&mut self, model: CostModel, now: Instant) {
        let Some((name, began)) = self.onset.take() else { return };
        let goes_on = |it: &Domain<T>| !it.was_only_a_burst(model, now);
        let lasts = now < began + ONSET_LASTS && self.all.get(&name).is_some_and(goes_on);
        let others = self.all.values().filter(|it| it.name != name && it.demand.per_second > 0.0);
        self.throttled_for = others.filter_map(Domain::as_neighbour).max().filter(|_| lasts);
        self.has_neighbours = self.throttled_for.is_some();
        if let Some(domain) = self.all.get_mut(&name) {
            domain.floods = self.has_neighbours;
            self.totals.flood_in_flight = if domain.floods { domain.in_flight } else { 0 };
        }
        self.onset = self.has_neighbours.then_some((name, began));
    }
}
