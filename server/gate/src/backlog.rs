//! Tells a log that cannot keep up from one that has met a burst.
//!
//! The gate itself keeps batches small after a slow sync, and at the onset of a possible flood.
//! They leave requests behind however fast the log is, and say little about its speed. A burst
//! must not be refused on such a guess, so a backlog counts only when it has lasted.

/// One batch alone may have met a slow sync.
const BATCHES_MIN: u32 = 2;
/// A healthy log has served a burst by then. It is well below the default delay, so an overload
/// is still noticed before its requests are late.
const SECONDS_MIN: f64 = 0.1;

/// The batches in a row that left requests behind.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    batches: u32,
    seconds: f64,
}

impl Backlog {
    /// Counts a batch that took so many seconds.
    pub(crate) fn add(&mut self, seconds: f64) {
        self.batches = self.batches.saturating_add(1);
        self.seconds += seconds;
    }

    pub(crate) fn persists(&self) -> bool {
        self.batches >= BATCHES_MIN && self.seconds >= SECONDS_MIN
    }
}
