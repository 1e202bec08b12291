//! Decides when the next batch of commands may be sent to Raft while earlier batches are still in
//! flight, that is, not yet applied.
//!
//! The time of a batch has two parts. It occupies the disks for its *cost*, and it spends one round
//! trip on the network. If the nodes are far apart, waiting for each batch to be applied would
//! leave the disks idle for most of the time. So the next batch is due when the disks are estimated
//! to be free. If the round trip is short, the next batch waits until the previous one is applied,
//! which needs no estimate.

use crate::Gate;
use std::time::{Duration, Instant};

/// Batches are not pipelined below this round trip, because the timer cannot resolve shorter times.
/// Such a round trip counts as a part of a batch's cost.
const ROUND_TRIP_MIN: Duration = Duration::from_millis(1);

impl<T> Gate<T> {
    /// Tells the gate the measured round trip to a quorum, which turns pipelining on or off.
    pub fn set_round_trip(&mut self, round_trip: Duration) {
        let is_worth_it = round_trip >= ROUND_TRIP_MIN && self.settings.in_flight_max > 1;
        self.round_trip = if is_worth_it { round_trip } else { Duration::ZERO };
    }

    /// Whether a batch may be *cut* (taken out of the queues and sent) while another is in flight.
    #[must_use]
    pub fn pipelines(&self) -> bool {
        !self.round_trip.is_zero()
    }

    /// When to call [`Gate::cut`]. `None` if nothing is queued, or if a batch in flight must end
    /// first.
    #[must_use]
    pub fn ready_at(&self) -> Option<Instant> {
        let wanted = self.ready_at?;
        let Some(newest) = self.in_flight_batches.back() else { return Some(wanted) };
        if !self.pipelines() || self.in_flight_batches.len() >= self.settings.in_flight_max {
            return None;
        }
        let first_answer = self.expected_answers().next()?;
        let disks_free = self.expected_answers().last()? - self.round_trip;
        // Send nothing more if the disks would still be busy when the oldest batch should be
        // applied. So if the disks have slowed down, at most one round trip's worth of work has
        // been sent on an outdated estimate.
        (disks_free < first_answer).then(|| wanted.max(disks_free).max(newest.cut + self.spacing()))
    }

    /// When each batch in flight is expected to be applied, oldest first.
    fn expected_answers(&self) -> impl Iterator<Item = Instant> {
        self.in_flight_batches.iter().scan(self.last.at, |answer, batch| {
            let cost = Duration::from_secs_f64(self.cost.latest().estimate_capped(batch.size));
            *answer = (batch.cut + self.round_trip).max(*answer) + cost;
            Some(*answer)
        })
    }

    /// The shortest interval between pipelined batches. It spreads them over the round trip.
    /// Otherwise a burst would use up `in_flight_max` at once, and the next request would wait for
    /// a whole round trip.
    pub(crate) fn spacing(&self) -> Duration {
        self.round_trip / u32::try_from(self.settings.in_flight_max.max(1)).unwrap_or(u32::MAX)
    }
}
