//! How long a grant or lease is valid. Pure: the current instant is an argument.
//!
//! Invariants:
//!
//! - Validity ends at most `valid_for_ms` after the confirmed request was *sent*, however late the
//!   response came.
//! - A forward jump of the wall clock counts as time passed. A backward jump adds none.
//! - Lost is final, whatever responses or clock readings follow.
//! - A draining grant is never extended.
//! - Validity ends before a release is sent.

use crate::clock::BootInstant;
use leasehold_wire::Code;
use std::time::Duration;

/// The holder's view of its lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum State {
    /// It holds: the service confirmed it, and the validity is not over.
    Held,
    /// Still valid, but the last renewal failed or the grant is draining. Prepare to stop work:
    /// without a confirmed renewal the lock is lost when the validity ends.
    Uncertain,
    /// It does not hold any more, and never will again.
    Lost,
}

/// Why a grant or lease is lost.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Lost {
    /// No renewal was confirmed in time, so somebody else may have it now.
    ValidityOver,
    /// The service says that it has ended.
    Ended {
        /// The service's code for it.
        code: Code,
        /// How it ended: `expired`, `forced`, ...
        how: Option<String>,
    },
    /// This client released it or stopped tracking it.
    Released,
    /// It was held for [`crate::Acquire::max_hold`].
    MaxHold,
    /// [`crate::Client::close`] was called.
    Closed,
}

impl std::fmt::Display for Lost {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::ValidityOver => f.write_str("no renewal was confirmed in time"),
            Self::Ended { how: Some(how), .. } => {
                write!(f, "the service ended the grant or lease: {how}")
            }
            Self::Ended { code, how: None } => {
                write!(f, "the service ended the grant or lease: {code}")
            }
            Self::MaxHold => f.write_str("the lock reached its maximum hold time"),
            Self::Closed => f.write_str("the client was closed"),
            Self::Released => f.write_str("the grant or lease was released"),
        }
    }
}

/// The validity of one grant or lease.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Validity {
    until: BootInstant,
    confirmed: bool,
    /// No renewal moves the end any more.
    draining: bool,
    /// No renewal moves the end beyond this.
    latest: Option<BootInstant>,
    lost: Option<Lost>,
}

impl Validity {
    /// Starts from the response to a request sent at `sent`.
    #[must_use]
    pub const fn new(sent: BootInstant, valid_for: Duration) -> Self {
        let until = sent.saturating_add(valid_for);
        Self { until, confirmed: true, draining: false, latest: None, lost: None }
    }

    /// When the validity ends, unless it is renewed.
    #[must_use]
    pub const fn until(&self) -> BootInstant {
        self.until
    }

    /// How much of it is left; zero if it is lost.
    #[must_use]
    pub fn remaining(&self, now: BootInstant) -> Duration {
        if self.lost.is_some() {
            Duration::ZERO
        } else {
            self.until.as_of(now).saturating_since(now)
        }
    }

    /// The state at `now`.
    #[must_use]
    pub fn state(&self, now: BootInstant) -> State {
        if self.lost.is_some() || now >= self.until.as_of(now) {
            State::Lost
        } else if self.confirmed {
            State::Held
        } else {
            State::Uncertain
        }
    }

    /// Why it is lost, if it is.
    #[must_use]
    pub fn lost(&self, now: BootInstant) -> Option<Lost> {
        match &self.lost {
            Some(lost) => Some(lost.clone()),
            None => (now >= self.until.as_of(now)).then_some(Lost::ValidityOver),
        }
    }

    /// A renewal that was sent at `sent` was confirmed, and the answer is here at `now`.
    pub fn confirm(&mut self, now: BootInstant, sent: BootInstant, valid_for: Duration) {
        self.settle(now);
        if self.lost.is_none() && !self.draining {
            self.until = self.until.max(sent.saturating_add(valid_for).as_of(now));
            self.confirmed = true;
            // The validity may have ended in transit.
            self.settle(now);
        }
    }

    /// A renewal was not confirmed.
    pub fn doubt(&mut self, now: BootInstant) {
        self.settle(now);
        self.confirmed = false;
    }

    /// Marks the grant as draining. Later confirmations do not extend it.
    pub fn drain(&mut self, now: BootInstant) {
        self.doubt(now);
        self.draining = true;
    }

    /// Ends the validity at `latest` at the latest.
    pub(crate) fn limit(&mut self, now: BootInstant, latest: BootInstant) {
        self.latest = Some(latest);
        self.settle(now);
    }

    /// Ends the validity now. The first reason is kept.
    pub fn end(&mut self, now: BootInstant, why: Lost) {
        self.settle(now);
        self.lost.get_or_insert(why);
    }

    /// Makes a passed deadline final, whatever the clock says later.
    pub fn settle(&mut self, now: BootInstant) {
        self.latest = self.latest.map(|latest| latest.as_of(now));
        self.until = self.until.as_of(now);
        self.until = self.latest.map_or(self.until, |latest| latest.min(self.until));
        if self.lost.is_none() && now >= self.until {
            let is_limit = self.latest == Some(self.until);
            self.lost = Some(if is_limit { Lost::MaxHold } else { Lost::ValidityOver });
        }
    }
}

#[cfg(test)]
#[path = "validity_tests.rs"]
mod tests;
