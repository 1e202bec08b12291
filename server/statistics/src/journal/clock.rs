//! The clock that dates the journal's records. It follows the leader's wall clock, like the history
//! of grants, so that the records of all nodes for one minute can be added up.
//!
//! The clock runs on this node's monotonic clock, plus a shift. Once a second the statistics ask
//! for a [`Clock::correction`], and make the clock jump if it is too far from the leader's time.
//! Each jump begins a new *run*, the stretch of a node's record within which time never goes back.

use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::time::Instant;

/// The clock jumps only if it is wrong by more than this. Each jump begins a new run, and a smaller
/// difference may be only the delay of the leader's response.
const TOLERANCE_MS: u64 = 1_500;

pub(crate) struct Clock {
    started: Instant,
    /// The wall clock at the instant `started`.
    started_ms: u64,
    /// The sum of all jumps of this clock.
    shift_ms: AtomicI64,
    /// How far the leader's clock is ahead of this node's wall clock.
    leader_ahead_ms: AtomicI64,
}

impl Clock {
    pub(crate) fn new(wall_clock_ms: u64) -> Self {
        Self {
            started: Instant::now(),
            started_ms: wall_clock_ms,
            shift_ms: AtomicI64::new(0),
            leader_ahead_ms: AtomicI64::new(0),
        }
    }

    /// The *steady time*: this clock without its jumps. It is not comparable between nodes.
    pub(crate) fn steady_ms(&self) -> u64 {
        self.started_ms + self.started.elapsed().as_millis() as u64
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.at(self.steady_ms())
    }

    /// The journal's time of an instant. Each call gives the same, unless the clock has jumped.
    pub(crate) fn ms_of(&self, instant: Instant) -> u64 {
        self.at(self.started_ms + instant.duration_since(self.started).as_millis() as u64)
    }

    /// Converts a steady time into the journal's time.
    pub(crate) fn at(&self, steady_ms: u64) -> u64 {
        steady_ms.saturating_add_signed(self.shift_ms.load(Relaxed))
    }

    /// Updates the estimate of how far the leader's clock is ahead. The leader read `leader_ms` at
    /// some moment between our request and its response, which were at the two ends of `during_ms`
    /// on this node's wall clock.
    ///
    /// The estimate moves only as far as it must to agree with that, so a slow response does not
    /// move the clock.
    pub(crate) fn hear_leader(&self, leader_ms: u64, during_ms: RangeInclusive<u64>) {
        let ahead_of = |own_ms: &u64| leader_ms.cast_signed().wrapping_sub(own_ms.cast_signed());
        let at_least = ahead_of(during_ms.end());
        let at_most = ahead_of(during_ms.start()).max(at_least);
        let ahead_ms = self.leader_ahead_ms.load(Relaxed).clamp(at_least, at_most);
        self.leader_ahead_ms.store(ahead_ms, Relaxed);
    }

    /// Makes this node's own wall clock the reference, because this node leads.
    pub(crate) fn lead(&self) {
        self.leader_ahead_ms.store(0, Relaxed);
    }

    /// The time to which this clock should be set, if it is off by more than [`TOLERANCE_MS`].
    pub(crate) fn correction(&self, wall_clock_ms: u64) -> Option<u64> {
        let right_ms = wall_clock_ms.saturating_add_signed(self.leader_ahead_ms.load(Relaxed));
        (right_ms.abs_diff(self.now_ms()) > TOLERANCE_MS).then_some(right_ms)
    }

    pub(crate) fn set(&self, now_ms: u64) {
        self.shift_ms
            .store(now_ms.cast_signed().wrapping_sub(self.steady_ms().cast_signed()), Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_follower_takes_the_time_of_its_leader_and_a_slow_answer_moves_nothing() {
        const HOUR_MS: u64 = 3_600_000;
        let clock = Clock::new(HOUR_MS);
        clock.hear_leader(HOUR_MS - 5_000, HOUR_MS - 9_000..=HOUR_MS);
        assert_eq!(clock.correction(clock.steady_ms()), None);

        clock.hear_leader(5 * HOUR_MS, HOUR_MS..=HOUR_MS);
        assert_eq!(clock.correction(HOUR_MS), Some(5 * HOUR_MS));
        clock.set(5 * HOUR_MS);
        assert_eq!(clock.correction(clock.steady_ms()), None);

        clock.lead();
        assert_eq!(clock.correction(HOUR_MS), Some(HOUR_MS));
    }
}
