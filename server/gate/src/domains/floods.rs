//! Finds the domains that flood.

use super::{Domain, Domains, IDLE_AFTER, REVIEW_EVERY};
use crate::cost::{CostModel, NeighbourClass, size};
use crate::types::Request;
use std::time::{Duration, Instant};

/// Overload ends below this part of the capacity, so that it does not flap.
const RELIEF: f64 = 0.8;
/// If the neighbours ask for more of the capacity, short batches would leave a flood less than a
/// third. The domains then only take turns.
const NON_FLOODING_MAX: f64 = 0.25;
/// Where short batches keep this part of the capacity, they are used however much the neighbours ask.
const SHORT_IS_CHEAP: f64 = 0.7;
/// Random arrivals seldom make a measured rate too high by more than this many of its square roots.
const CHANCE: f64 = 4.0;
/// A domain that suddenly asks this many times more than before counts as a flood at once.
const ONSET_FACTOR: f64 = 4.0;
/// By then its measured demand shows whether a domain floods.
const ONSET_LASTS: Duration = Duration::from_millis(1_500);

/// What the log can serve, in requests a second.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Capacity {
    /// In batches that fit the delay.
    pub(crate) paced: f64,
    /// In the short batches that a flood gets beside non-flooding domains.
    pub(crate) short: f64,
    /// In the largest batches.
    pub(crate) peak: f64,
}

/// The lowest true rate that random arrivals can make look like this one.
fn less_chance(measured_rate: f64) -> f64 {
    measured_rate - CHANCE * measured_rate.sqrt()
}

impl<T> Domain<T> {
    fn demand_by_share(&self) -> f64 {
        self.demand.per_second / f64::from(self.share)
    }

    /// Whether it has been silent for as long as its queue would take. No fixed time would do: a herd
    /// falls silent as soon as its lock's queue is full, and yet occupies a slow disk for a second.
    fn was_only_a_burst(&self, model: CostModel, now: Instant) -> bool {
        let silence = now.saturating_duration_since(self.seen).as_secs_f64();
        // Jitter can make small batches look dear. Without the cap, that would throttle a harmless burst.
        let queue_takes = model.estimate_capped(size(self.queue.len(), 0));
        self.queue.is_empty() || silence >= queue_takes
    }

    /// What it is to a flood. New leases are no neighbour, since a flood may open them too.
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

    /// Measures demand, and finds the floods: while more is asked than the log serves, those domains
    /// that max-min fairness would not serve in full.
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
        // Beside a flood all batches are short, and say less about the capacity than the long ones did.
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
            // Beside one that asks for far more, a domain has the benefit of every doubt.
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
        // Chance must not end the short batches: one long batch would delay every neighbour.
        let has_short_batches = self.throttled_for.is_some();
        let asked = if has_short_batches { less_chance(non_flooding) } else { non_flooding };
        let is_affordable = asked <= NON_FLOODING_MAX * capacity.paced
            || capacity.short >= SHORT_IS_CHEAP * capacity.paced;
        self.has_neighbours = throttled_for.is_some();
        self.throttled_for =
            throttled_for.filter(|it| *it == NeighbourClass::Strict || is_affordable);
    }

    /// Counts the longest queue as a flood if it is above `harmless`, sudden, and has a neighbour.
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
        // Behind a long sync, a review has already counted the jump into the demand.
        let is_sudden = rate > ONSET_FACTOR * demand || demand > capacity;
        let dominates = 3 * longest.queue.len() >= 2 * self.totals.queued;
        if longest.queue.len() <= harmless || !is_sudden || !dominates {
            return;
        }
        self.onset = Some((longest.name.clone(), now));
        self.restrain_onset(model, now);
    }

    /// Treats the domain of the onset as the only flood, or ends that.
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
