//! Keeps the limit on requests in flight from rising while it is unclear whether the Raft log has
//! really become faster.
//!
//! The disk's speed is estimated from the time of each batch, less the network's round trip. When
//! the round trip gets shorter, the node goes on subtracting the old value until it has measured
//! the new one, so the disk looks far faster than it is. A limit that followed at once would admit
//! several times what the log can serve, and those requests would time out. So after such a
//! *doubtful gain*, the earlier limit is *held* for a short time.

use std::time::{Duration, Instant};

/// How long a limit is held. By then the node has measured the round trip again, and two batches
/// have corrected the estimate.
const HOLD_FOR: Duration = Duration::from_secs(1);
/// A limit that is held again and again may double in this time. An erratic disk shows doubtful
/// gains all the time, and would otherwise stay at the limit of its worst moment.
const DOUBLES_IN: Duration = Duration::from_secs(2);

#[derive(Debug, Default)]
pub(crate) struct HeldLimit {
    limit: usize,
    since: Option<Instant>,
}

impl HeldLimit {
    /// Holds the limit that was `measured` before the gain. If a lower limit is already held, that
    /// limit is held for longer instead, and grows a little.
    pub(crate) fn hold(&mut self, measured: usize, now: Instant) {
        let grown = self.age(now).map(|age| {
            let growth = age.div_duration_f64(DOUBLES_IN).exp2();
            (self.limit as f64 * growth).ceil() as usize
        });
        self.limit = grown.map_or(measured, |grown| grown.min(measured));
        self.since = Some(now);
    }

    /// The limit that is held at `now`, if any.
    pub(crate) fn at(&self, now: Instant) -> Option<usize> {
        self.age(now).map(|_| self.limit)
    }

    /// For how long the limit has been held. `None` if no limit is held.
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
