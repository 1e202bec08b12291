//! The figures of one revision of a binding. The metrics go by version, and so mix bindings.

use leasehold_wire::{RefusedRequest, Verdict, VerdictCounts};
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

/// Buckets for each doubling of the time, so a percentile is at most 9 % too high.
const STEPS: f64 = 8.0;
/// The last one takes calls of a second or more.
const BUCKETS: usize = 161;

#[derive(Debug)]
pub(super) struct Tally {
    verdicts: [AtomicU64; Verdict::WORDS.len()],
    failed: AtomicU64,
    times: [AtomicU64; BUCKETS],
    refused: Mutex<Refused>,
    /// One bit for each of the last 64 verdicts, set for a denial.
    denials: AtomicU64,
    last_denial: Mutex<Option<Instant>>,
}

/// Who was refused last, newest first. A client that repeats its request takes one row.
#[derive(Debug, Default)]
pub(super) struct Refused(pub Vec<RefusedRequest>);

impl Refused {
    const ROWS_MAX: usize = 20;

    /// Adds a request, whatever its age.
    pub(super) fn add(&mut self, mut new: RefusedRequest) {
        let kind = |one: &RefusedRequest| {
            one.outcome.as_ref().map(|said| (said.verdict, said.code.clone()))
        };
        let same = |old: &RefusedRequest| {
            (&old.resource, &old.client_id, &old.principal)
                == (&new.resource, &new.client_id, &new.principal)
                && kind(old) == kind(&new)
        };
        if let Some(at) = self.0.iter().position(same) {
            let old = self.0.remove(at);
            let count = old.count + new.count;
            // The first failure names the cause. Later ones may only say that the caller is held back.
            let failure = old.failure.clone();
            new = RefusedRequest { count, failure, ..if old.at > new.at { old } else { new } };
        }
        self.0.insert(self.0.partition_point(|old| old.at > new.at), new);
        self.0.truncate(Self::ROWS_MAX);
    }
}

impl Tally {
    pub(super) fn new() -> Self {
        let times = [const { AtomicU64::new(0) }; BUCKETS];
        Self {
            denials: AtomicU64::new(0),
            last_denial: Mutex::default(),
            verdicts: Default::default(),
            failed: AtomicU64::new(0),
            times,
            refused: Mutex::default(),
        }
    }

    /// Counts a verdict, or the lack of one.
    pub(super) fn count(&self, verdict: Option<Verdict>) {
        verdict.map_or(&self.failed, |said| &self.verdicts[said as usize]).fetch_add(1, Relaxed);
    }

    pub(super) fn note_denial(&self, denied: bool, now: Instant) {
        // Two threads may lose a bit between them, which a share can bear.
        self.denials.store(self.denials.load(Relaxed) << 1 | u64::from(denied), Relaxed);
        if denied {
            *self.last_denial.lock() = Some(now);
        }
    }

    /// The denials among the last verdicts, and their number, if those are at least 20, nine of ten
    /// are denials, and the last is under five minutes old.
    pub(super) fn mostly_denied(&self, now: Instant) -> Option<(u64, u64)> {
        let is_recent =
            now.saturating_duration_since((*self.last_denial.lock())?) < Duration::from_secs(300);
        let (denied, of) =
            (u64::from(self.denials.load(Relaxed).count_ones()), self.verdicts().total().min(64));
        (is_recent && of >= 20 && denied * 10 >= of * 9).then_some((denied, of))
    }

    pub(super) fn name(&self, refused: RefusedRequest) {
        self.refused.lock().add(refused);
    }

    pub(super) fn refused(&self) -> Vec<RefusedRequest> {
        self.refused.lock().0.clone()
    }

    pub(super) fn observe(&self, took: Duration) {
        let bucket = ((took.as_secs_f64() * 1e6).log2() * STEPS).ceil() as usize;
        self.times[bucket.min(BUCKETS - 1)].fetch_add(1, Relaxed);
    }

    pub(super) fn verdicts(&self) -> VerdictCounts {
        let count = |verdict: Verdict| self.verdicts[verdict as usize].load(Relaxed);
        VerdictCounts {
            allow: count(Verdict::Allow),
            deny: count(Verdict::Deny),
            adjust: count(Verdict::Adjust),
            shed: count(Verdict::Shed),
            failed: self.failed.load(Relaxed),
        }
    }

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
