//! When the next batch may follow those that are in flight.
//!
//! A batch occupies the disks for its cost, and then only travels for a round trip. So the next one
//! is due when the disks should be free. On a short network it waits for the answer instead, which
//! needs no estimate.

use crate::Gate;
use std::time::{Duration, Instant};

/// A shorter round trip is below what a timer can resolve, and counts as a part of the cost.
const ROUND_TRIP_MIN: Duration = Duration::from_millis(1);

impl<T> Gate<T> {
    /// Takes the measured round trip to a quorum.
    pub fn set_round_trip(&mut self, round_trip: Duration) {
        let is_worth_it = round_trip >= ROUND_TRIP_MIN && self.settings.in_flight_max > 1;
        self.round_trip = if is_worth_it { round_trip } else { Duration::ZERO };
    }

    /// Whether a batch may be cut while another is in flight.
    #[must_use]
    pub fn pipelines(&self) -> bool {
        !self.round_trip.is_zero()
    }

    /// When to call [`Gate::cut`]; `None` while nothing is queued, or there is no room in flight.
    #[must_use]
    pub fn ready_at(&self) -> Option<Instant> {
        let wanted = self.ready_at?;
        let Some(newest) = self.in_flight_batches.back() else { return Some(wanted) };
        if !self.pipelines() || self.in_flight_batches.len() >= self.settings.in_flight_max {
            return None;
        }
        let first_answer = self.expected_answers().next()?;
        let disks_free = self.expected_answers().last()? - self.round_trip;
        // If the disks have slowed down, no more than one round trip's work is sent on a guess.
        (disks_free < first_answer).then(|| wanted.max(disks_free).max(newest.cut + self.spacing()))
    }

    /// When each batch in flight should be applied.
    fn expected_answers(&self) -> impl Iterator<Item = Instant> {
        self.in_flight_batches.iter().scan(self.last.at, |answer, batch| {
            let cost = Duration::from_secs_f64(self.cost.latest().estimate_capped(batch.size));
            *answer = (batch.cut + self.round_trip).max(*answer) + cost;
            Some(*answer)
        })
    }

    /// Spreads the batches over the round trip. Otherwise a burst would use up all of them at once.
    pub(crate) fn spacing(&self) -> Duration {
        self.round_trip / u32::try_from(self.settings.in_flight_max.max(1)).unwrap_or(u32::MAX)
    }
}
