//! The limits of a fence, and its statistics.
//!
//! A fence records the highest token of each resource, and makes a call with a newer token wait
//! until the writes with older tokens have ended. The limits bound that waiting, and the number of
//! recorded tokens.

use std::time::Duration;

/// The bounds of a fence.
///
/// ```
/// use leasehold_client::fence::Options;
/// use std::time::Duration;
///
/// let options = Options::new().wait_max(Duration::from_secs(5)).resources_max(10_000);
/// assert_eq!(options.waiting_max, 16_384);
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Options {
    /// The longest wait for older writes in flight. Default 30 s.
    pub wait_max: Duration,
    /// The most calls that may wait for older writes at one time. Default 16,384.
    pub waiting_max: usize,
    /// The most calls that may wait for the disk at one time. Default 16,384.
    pub recording_max: usize,
    /// The most resources that have a highest token of their own. Beyond this number, the resources
    /// with the lowest tokens are *folded*: they share one minimum token, the *floor*. Default
    /// 1,000,000.
    pub resources_max: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            wait_max: Duration::from_secs(30),
            waiting_max: 16_384,
            recording_max: 16_384,
            resources_max: 1_000_000,
        }
    }
}

impl Options {
    /// The defaults.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets the longest wait for older writes in flight; zero to refuse at once.
    #[must_use]
    pub const fn wait_max(mut self, wait_max: Duration) -> Self {
        self.wait_max = wait_max;
        self
    }

    /// Sets how many calls may wait for older writes at one time. With 0, a newer token is refused
    /// whenever a write with an older token is in flight on its resource.
    #[must_use]
    pub const fn waiting_max(mut self, waiting_max: usize) -> Self {
        self.waiting_max = waiting_max;
        self
    }

    /// Sets how many calls may wait for the disk at one time. With 0, only writes whose token is
    /// already recorded are admitted.
    #[must_use]
    pub const fn recording_max(mut self, recording_max: usize) -> Self {
        self.recording_max = recording_max;
        self
    }

    /// Sets how many resources have a highest token of their own. 0 counts as 1.
    #[must_use]
    pub const fn resources_max(mut self, resources_max: u64) -> Self {
        self.resources_max = if resources_max == 0 { 1 } else { resources_max };
        self
    }
}

/// A fence's counters since it was created, and its current gauges.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Stats {
    /// Writes that were admitted and have not ended: their `Pass` has not been dropped yet.
    pub in_flight: u64,
    /// Resources with a write in flight or a call in progress. The tokens of up to 4,096 other
    /// resources are cached in memory too.
    pub resources_busy: u64,
    /// How much longer newer tokens must wait, because writes that an earlier process admitted may
    /// still be running. See `RedbFence::hold_newer_for`.
    pub held_for: Duration,
    /// Calls that wait for older writes at this moment.
    pub waiting: u64,
    /// The limit of `waiting`.
    pub waiting_max: u64,
    /// Calls that wait for the disk at this moment.
    pub recording: u64,
    /// The limit of `recording`.
    pub recording_max: u64,
    /// Resources that have a highest token of their own.
    pub resources: u64,
    /// The limit of `resources`.
    pub resources_max: u64,
    /// The token that counts as the highest for every resource that has none of its own. It is 0
    /// until the limit `resources_max` is first exceeded.
    pub floor: u64,
    /// Writes that were let through.
    pub passes: u64,
    /// Calls of `seal` that succeeded. A seal records a new holder's token without a write.
    pub seals: u64,
    /// Refused: a newer token was seen.
    pub stale: u64,
    /// Refused: the token was used before.
    pub used: u64,
    /// Refused: older writes did not end in time.
    pub timed_out: u64,
    /// Refused: too many calls waited.
    pub full: u64,
    /// Refused: the storage failed.
    pub failed: u64,
    /// Changes that were stored, such as a new highest token or the use of a single-use token.
    pub raises: u64,
    /// Transactions in the fence's store. Several of the `raises` can share one.
    pub commits: u64,
    /// Resources whose own token was dropped in favour of `floor`, because of `resources_max`.
    pub folded: u64,
}
