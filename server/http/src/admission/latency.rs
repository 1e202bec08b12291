//! The latency of recent acquires, as policies see it.
//!
//! Samples leave by age. So a policy that sheds everything sees 0 after the window, and admits again.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const WINDOW_SECONDS: u64 = 10;
const REFRESH: Duration = Duration::from_millis(100);
/// A sample keeps this many bits, so it is less than 7 % too low.
const BITS: u32 = 5;

pub(crate) struct Latency(Mutex<Window>);

struct Window {
    started: Instant,
    /// Counts by rounded microseconds, then by the second of their arrival.
    samples: BTreeMap<(u64, u64), u64>,
    refreshed: Instant,
    percentiles: [u64; 2],
}

impl Latency {
    pub(crate) fn new(started: Instant) -> Self {
        let samples = BTreeMap::new();
        Self(Mutex::new(Window { started, samples, refreshed: started, percentiles: [0; 2] }))
    }

    pub(super) fn record(&self, took: Duration, now: Instant) {
        let micros = u64::try_from(took.as_micros()).unwrap_or(u64::MAX).max(1);
        let dropped = (micros.ilog2() + 1).saturating_sub(BITS);
        let mut window = self.0.lock();
        let second = (now - window.started).as_secs();
        *window.samples.entry((micros >> dropped << dropped, second)).or_default() += 1;
        window.refresh(now);
    }

    /// P50 and P99 in microseconds; 0 without samples.
    pub(super) fn percentiles(&self, now: Instant) -> [u64; 2] {
        let mut window = self.0.lock();
        window.refresh(now);
        window.percentiles
    }
}

impl Window {
    fn refresh(&mut self, now: Instant) {
        if now < self.refreshed + REFRESH && self.percentiles != [0; 2] {
            return;
        }
        let second = (now - self.started).as_secs();
        self.samples.retain(|(_, at), _| second < at + WINDOW_SECONDS);
        let total: u64 = self.samples.values().sum();
        self.percentiles = [50, 99].map(|percent| {
            let mut seen = 0;
            let reached = self.samples.iter().find(|(_, count)| {
                seen += **count;
                seen * 100 >= total * percent
            });
            reached.map_or(0, |((micros, _), _)| *micros)
        });
        self.refreshed = now;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_follow_the_samples_and_decay_without_new_ones() {
        let start = Instant::now();
        let (latency, at) = (Latency::new(start), |seconds| start + Duration::from_secs(seconds));
        assert_eq!(latency.percentiles(start), [0, 0]);
        (0..2).for_each(|_| latency.record(Duration::from_micros(66_000), at(0)));
        (0..98).for_each(|_| latency.record(Duration::from_micros(1_000), at(5)));
        assert_eq!(latency.percentiles(at(9)), [992, 65_536]);
        assert_eq!(latency.percentiles(at(10)), [992, 992]);
        assert_eq!(latency.percentiles(at(15)), [0, 0]);
    }

    #[test]
    fn samples_that_nobody_reads_do_not_pile_up() {
        let start = Instant::now();
        let latency = Latency::new(start);
        (0..100).for_each(|n| latency.record(REFRESH, start + Duration::from_secs(n)));
        assert_eq!(latency.0.lock().samples.len() as u64, WINDOW_SECONDS);
    }
}
