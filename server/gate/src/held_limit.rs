//! Keeps the limit from rising while a gain in speed is in doubt.
//!
//! Until the node has measured it, a shorter round trip looks like a far faster disk. A limit that
//! followed at once would admit several times what the log can serve.

use std::time::{Duration, Instant};

/// By then the node has measured the round trip, and two batches have corrected the cost.
const HOLD_FOR: Duration = Duration::from_secs(1);
/// An erratic disk raises new doubts all the time, and must not stay at the limit of a bad moment.
/// So a limit that is held again and again may double in this time.
const DOUBLES_IN: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(crate) struct HeldLimit {
    limit: usize,
    since: Option<Instant>,
}

impl HeldLimit {
    /// Holds the limit that was `measured` before the gain, or a lower one that is held already.
    pub(crate) fn hold(&mut self, measured: usize, now: Instant) {
        let grown = self.age(now).map(|age| {
            let growth = age.div_duration_f64(DOUBLES_IN).exp2();
            (self.limit as f64 * growth).ceil() as usize
        });
        self.limit = grown.map_or(measured, |grown| grown.min(measured));
        self.since = Some(now);
    }

    pub(crate) fn at(&self, now: Instant) -> Option<usize> {
        self.age(now).map(|_| self.limit)
    }

    /// `None` unless a limit is held.
    fn age(&self, now: Instant) -> Option<Duration> {
        let age = now.saturating_duration_since(self.since?);
        (age < HOLD_FOR).then_some(age)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_that_is_held_again_and_again_grows_to_the_measured_one() {
        #[expect(clippy::disallowed_methods, reason = "an instant has no other source")]
        let start = Instant::now();
        let mut held = HeldLimit::default();
        held.hold(100, start);
        let limits = (1..=8).map(|step| {
            let now = start + step * HOLD_FOR / 2;
            held.hold(300, now);
            held.at(now)
        });
        let expected = [119, 142, 169, 201, 240, 286, 300, 300];
        assert_eq!(limits.collect::<Vec<_>>(), expected.map(Some));
        assert_eq!(held.at(start + 5 * HOLD_FOR), None);
    }
}
