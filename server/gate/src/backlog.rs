//! Tells a log that cannot keep up from one that has met a burst.
//!
//! The gate itself keeps batches small after a slow sync, and at the onset of a possible flood.
//! They leave requests behind however fast the log is, and say little about its speed. A burst
//! must not be refused on such a guess, so a backlog counts only when it has lasted.

/// The limit rests on the log's cost, and one measurement of that may be chance.
const MEASUREMENTS_MIN: u32 = 2;
/// A healthy log has served a burst by then. It is well below the default delay, so an overload
/// is still noticed before its requests are late.
const SECONDS_MIN: f64 = 0.1;

/// The batches in a row that left requests behind.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    measurements: u32,
    seconds: f64,
    longest_seconds: f64,
}

impl Backlog {
    /// Counts a batch that took so many seconds.
    pub(crate) fn add(&mut self, seconds: f64) {
        self.seconds += seconds;
        self.longest_seconds = self.longest_seconds.max(seconds);
    }

    /// Notes that a batch has confirmed the log's cost.
    pub(crate) fn confirm(&mut self) {
        self.measurements = self.measurements.saturating_add(1);
    }

    pub(crate) fn persists(&self) -> bool {
        // The longest batch may have met a single slow sync.
        let lasted = self.seconds - self.longest_seconds;
        self.measurements >= MEASUREMENTS_MIN && lasted >= SECONDS_MIN
    }
}
