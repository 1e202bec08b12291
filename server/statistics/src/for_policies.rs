//! The latency of recent acquires, which policies get as input, for example to shed load (refuse
//! requests).
//!
//! Samples expire by age, and not by the arrival of newer ones. So a policy that sheds every
//! request sees a latency of 0 after ten seconds, and admits requests again. Unlike the latency on
//! the charts, the samples leave out the time that a slow client or a policy takes.

use crate::histogram::Histogram;
use crate::ring::Ring;
use parking_lot::Mutex;
use std::time::{Duration, Instant};

const WINDOW_SECONDS: usize = 10;
/// How long computed percentiles are reused, so that not every request merges the histograms.
const REFRESH: Duration = Duration::from_millis(100);

/// The percentiles of the latency of acquires in the last ten seconds.
#[expect(missing_debug_implementations, reason = "it holds histograms")]
pub struct LatencyForPolicies(Mutex<Window>);

struct Window {
    started: Instant,
    seconds: Ring<Histogram, WINDOW_SECONDS>,
    refreshed: Instant,
    percentiles: [u64; 2],
}

impl LatencyForPolicies {
    /// Creates a window without samples, whose seconds are counted from `started`.
    pub fn new(started: Instant) -> Self {
        let seconds = Ring::default();
        Self(Mutex::new(Window { started, seconds, refreshed: started, percentiles: [0; 2] }))
    }

    /// Adds the latency of an acquire that has ended at `now`.
    pub fn record(&self, took: Duration, now: Instant) {
        let Window { started, seconds, .. } = &mut *self.0.lock();
        seconds.advance((now - *started).as_secs()).record(took);
    }

    /// P50 and P99 in microseconds; 0 without samples.
    pub fn percentiles(&self, now: Instant) -> [u64; 2] {
        let Window { started, seconds, refreshed, percentiles } = &mut *self.0.lock();
        if now >= *refreshed + REFRESH || *percentiles == [0; 2] {
            seconds.advance((now - *started).as_secs());
            let mut all = Histogram::default();
            seconds.newest_first().for_each(|second| all.merge(second));
            let all = all.percentiles();
            (*percentiles, *refreshed) = ([all.p50_us.unwrap_or(0), all.p99_us.unwrap_or(0)], now);
        }
        *percentiles
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_follow_the_samples_and_decay_without_new_ones() {
        let start = Instant::now();
        let (latency, at) =
            (LatencyForPolicies::new(start), |seconds| start + Duration::from_secs(seconds));
        assert_eq!(latency.percentiles(start), [0, 0]);
        (0..2).for_each(|_| latency.record(Duration::from_micros(66_000), at(0)));
        (0..98).for_each(|_| latency.record(Duration::from_micros(1_000), at(5)));
        assert_eq!(latency.percentiles(at(9)), [1_008, 67_584]);
        assert_eq!(latency.percentiles(at(10)), [1_008, 1_008]);
        assert_eq!(latency.percentiles(at(15)), [0, 0]);
    }
}
