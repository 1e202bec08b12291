//! Counts the recent requests on which a binding's policy failed, and decides when that becomes a
//! *concern*: a problem that `leasehold attention` shows to the operator. A *binding* applies a
//! policy to some locks. The policy *fails* if it gives no verdict, for example because it traps or
//! runs out of time.
//!
//! The counts cover one *spell*: a series of failures without a long gap between any two.

use std::time::{Duration, Instant};

/// A spell ends after this time without a failure. The Prometheus alert `LeaseholdPolicyFailing`
/// uses the same window.
const OVER_AFTER: Duration = Duration::from_secs(300);
/// This many failures in a spell raise the concern. One or two can be caused by a stall of the
/// machine. The threshold is a count and not a percentage, because the successful requests of other
/// callers would hide a policy that always fails for one caller.
const FAILED_MIN: u64 = 3;

#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Failures {
    pub failed: u64,
    /// How many of the failed requests were allowed without a verdict, as with `on_failure = open`.
    pub let_through: u64,
    /// How many requests the binding had evaluated before the spell began.
    pub requests_before: u64,
    /// The time of the latest failure.
    last: Option<Instant>,
}

impl Failures {
    pub(super) fn count(&mut self, is_let_through: bool, requests_before: u64, now: Instant) {
        if self.is_over(now) {
            *self = Self { requests_before, ..Self::default() };
        }
        self.failed += 1;
        self.let_through += u64::from(is_let_through);
        self.last = Some(now);
    }

    /// Whether the current spell needs an operator's attention. A single request that was let
    /// through unchecked is enough, because its client sees no error and will not report it.
    pub(super) fn is_concern(&self, now: Instant) -> bool {
        !self.is_over(now) && (self.failed >= FAILED_MIN || self.let_through > 0)
    }

    fn is_over(&self, now: Instant) -> bool {
        self.last.is_none_or(|last| now.saturating_duration_since(last) >= OVER_AFTER)
    }
}
