//! The statistics of one revision of a binding on this node: its verdicts, the duration of its
//! calls, and the requests that it has refused or failed on. They are only in memory, so a restart
//! clears them. A *binding* applies a policy to some locks, and each change of it makes a new
//! *revision*.

use super::denials::Denials;
use super::failures::Failures;
use super::refused::RefusalList;
use leasehold_wire::api::{RefusedRequest, Verdict, VerdictCounts};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// The number of histogram buckets for each doubling of the duration. With 8, a percentile is at
/// most 9 % too high.
const STEPS: f64 = 8.0;
/// Enough buckets for 20 doublings from 1 µs. The last bucket takes all calls of about a second or
/// more.
const BUCKETS: usize = 161;

#[derive(Debug)]
pub(super) struct Tally {
    verdicts: Mutex<VerdictCounts>,
    /// A histogram of the calls' durations, with logarithmic buckets.
    times: [AtomicU64; BUCKETS],
    /// Who was refused, summed up in one row for each client and reason.
    refused: Mutex<RefusalList>,
    /// The full inputs of recent denials, from which an operator can make test cases.
    pub inputs: Mutex<Denials>,
    /// One bit for each of the last 64 verdicts, set for a denial.
    denials: AtomicU64,
    last_denial: Mutex<Option<Instant>>,
    failures: Mutex<Failures>,
}

impl Tally {
    pub(super) fn new() -> Self {
        let times = [const { AtomicU64::new(0) }; BUCKETS];
        Self {
            denials: AtomicU64::new(0),
            last_denial: Mutex::default(),
            failures: Mutex::default(),
            verdicts: Mutex::default(),
            times,
            refused: Mutex::default(),
            inputs: Mutex::default(),
        }
    }

    /// Counts a request's final verdict. `None` stands for a failure of the policy.
    pub(super) fn count(&self, verdict: Option<Verdict>) {
        self.verdicts.lock().count(verdict);
    }

    /// Notes a failure when it happens. `is_let_through` says that the request passes without a
    /// verdict. [`Self::count`] counts its request later, when the request ends.
    pub(super) fn note_failure(&self, is_let_through: bool, now: Instant) {
        let requests_before = self.verdicts().total();
        self.failures.lock().count(is_let_through, requests_before, now);
    }

    pub(super) fn failures(&self) -> Failures {
        *self.failures.lock()
    }

    /// Shifts one verdict into the bits of `denials`.
    pub(super) fn note_denial(&self, denied: bool, now: Instant) {
        // The load and the store are not one atomic step, so two threads can lose a bit. That is
        // harmless, because the bits only estimate a proportion.
        self.denials.store(self.denials.load(Relaxed) << 1 | u64::from(denied), Relaxed);
        if denied {
            *self.last_denial.lock() = Some(now);
        }
    }

    /// Detects a binding that denies nearly everything. Returns the number of denials and of
    /// verdicts among the last 64, if there are at least 20 verdicts, at least 90 % of them are
    /// denials, and the latest denial is less than five minutes old.
    pub(super) fn mostly_denied(&self, now: Instant) -> Option<(u64, u64)> {
        let is_recent =
            now.saturating_duration_since((*self.last_denial.lock())?) < Duration::from_secs(300);
        let (denied, of) =
            (u64::from(self.denials.load(Relaxed).count_ones()), self.verdicts().total().min(64));
        (is_recent && of >= 20 && denied * 10 >= of * 9).then_some((denied, of))
    }

    pub(super) fn add_refused(&self, refused: RefusedRequest) {
        self.refused.lock().add(refused);
    }

    /// The rows of the refusal list, and the number of requests whose rows were evicted.
    pub(super) fn refused(&self) -> (Vec<RefusedRequest>, u64) {
        let refused = self.refused.lock();
        (refused.rows(), refused.more)
    }

    pub(super) fn has_refused(&self) -> bool {
        self.verdicts().refused() > 0
    }

    pub(super) fn observe(&self, took: Duration) {
        let bucket = ((took.as_secs_f64() * 1e6).log2() * STEPS).ceil() as usize;
        self.times[bucket.min(BUCKETS - 1)].fetch_add(1, Relaxed);
    }

    pub(super) fn verdicts(&self) -> VerdictCounts {
        *self.verdicts.lock()
    }

    /// The 99th percentile of the calls' durations, or `None` before the first call.
    pub(super) fn p99_us(&self) -> Option<u64> {
        let counts = self.times.each_ref().map(|count| count.load(Relaxed));
        let (slowest, mut seen) = (counts.iter().sum::<u64>() / 100, 0);
        let bucket = counts.iter().rposition(|count| {
            seen += count;
            seen > slowest
        })?;
        Some((bucket as f64 / STEPS).exp2().round() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_percentile_leaves_out_the_slowest_hundredth() {
        let tally = Tally::new();
        assert_eq!(tally.p99_us(), None);
        tally.observe(Duration::ZERO);
        (0..98).for_each(|_| tally.observe(Duration::from_micros(100)));
        tally.observe(Duration::MAX);
        assert_eq!(tally.p99_us(), Some(108));
        tally.observe(Duration::from_millis(1));
        assert_eq!(tally.p99_us(), Some(1024));
    }
}
