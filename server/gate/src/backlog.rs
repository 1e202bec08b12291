//! Tells a log that cannot keep up from a healthy log that has received a burst.
//!
//! The leader writes queued requests to its Raft log in *batches*, one per entry. The log has a
//! *backlog* while batch after batch leaves requests behind in the queues. Admission control
//! enforces its limit on requests once the backlog *persists*, which means that it has lasted for
//! some time and that the log's speed has been measured during it.
//!
//! One such batch is not enough, because admission control itself keeps batches small after a slow
//! disk sync, and when one domain's queue grows suddenly. Small batches leave requests behind
//! however fast the log is, and say little about its speed. A limit that was computed from them
//! would refuse a harmless burst.

/// How many batches must confirm the estimate of the log's *cost*, which is the time that a batch
/// takes. The limit is computed from that estimate, and a single measurement may be an outlier.
const MEASUREMENTS_MIN: u32 = 2;
/// How long a backlog must last. A healthy log has served a burst within this time. It is well
/// below the default of `delay_max`, the longest time that an admitted request should take, so an
/// overload is still noticed before its requests are late.
const SECONDS_MIN: f64 = 0.1;

/// Totals over the consecutive batches that left requests behind.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    measurements: u32,
    seconds: f64,
    longest_seconds: f64,
}

impl Backlog {
    /// Counts a batch that left requests behind, and took `seconds`.
    pub(crate) fn add(&mut self, seconds: f64) {
        self.seconds += seconds;
        self.longest_seconds = self.longest_seconds.max(seconds);
    }

    /// Notes that a batch of the backlog has confirmed the estimate of the log's cost.
    pub(crate) fn confirm(&mut self) {
        self.measurements = self.measurements.saturating_add(1);
    }

    /// Whether the backlog has lasted long enough for the limit to be enforced.
    pub(crate) fn persists(&self) -> bool {
        // The longest batch is left out, so that a single slow sync does not count as a backlog.
        let lasted = self.seconds - self.longest_seconds;
        self.measurements >= MEASUREMENTS_MIN && lasted >= SECONDS_MIN
    }
}
