//! The state machine that says whether a grant or lease is still valid. It reads no clock and sends
//! nothing: the caller passes in the present instant and the result of each renewal.
//!
//! The *validity* is the period in which the holder may act under the lock. These invariants make
//! it end before the service can grant the lock to another client:
//!
//! - The validity ends at most `valid_for_ms`, a time that the service's response states, after the
//!   request was *sent*, however late the response came.
//! - A forward jump of the wall clock counts as time passed. A backward jump adds no time.
//! - A lost lock stays lost, whatever responses or clock readings follow.
//! - A *draining* grant, which an operator is freeing, is never extended.
//! - The validity ends before a release is sent.

use crate::clock::BootInstant;
use leasehold_wire::Code;
use std::time::Duration;

/// The holder's view of its lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum State {
    /// The service has confirmed the lock, and the validity has not ended.
    Held,
    /// Still valid, but the last renewal failed or the grant is draining. Prepare to stop work:
    /// without a confirmed renewal the lock is lost when the validity ends.
    Uncertain,
    /// The lock is no longer held. This state is final.
    Lost,
}

/// Why a grant or lease is lost.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Lost {
    /// No renewal was confirmed in time, so somebody else may have it now.
    ValidityOver,
    /// The service has reported that the grant or lease has ended.
    Ended {
        /// The service's code for it.
        code: Code,
        /// How it ended: `expired`, `forced`, ...
        how: Option<String>,
    },
    /// This client has released the lock, or has left its renewal and release to the application.
    Released,
    /// The lock has been held for the time that was given to [`crate::Acquire::max_hold`].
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
    /// False after a failed renewal and while the grant is draining, which makes the state
    /// uncertain.
    confirmed: bool,
    /// Whether an operator is freeing the lock, so that no renewal extends `until` any more.
    draining: bool,
    /// The end of the maximum hold time. No renewal extends `until` beyond it.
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

    /// How much of the validity is left. Zero if the lock is lost.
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

    /// Why the lock is lost at `now`, or `None` if it is still valid.
    #[must_use]
    pub fn lost(&self, now: BootInstant) -> Option<Lost> {
        match &self.lost {
            Some(lost) => Some(lost.clone()),
            None => (now >= self.until.as_of(now)).then_some(Lost::ValidityOver),
        }
    }

    /// Extends the validity after a renewal that was sent at `sent`, and whose response has arrived
    /// at `now`. It has no effect if the lock is already lost or draining.
    pub fn confirm(&mut self, now: BootInstant, sent: BootInstant, valid_for: Duration) {
        self.settle(now);
        if self.lost.is_none() && !self.draining {
            self.until = self.until.max(sent.saturating_add(valid_for).as_of(now));
            self.confirmed = true;
            // Even the new validity may have ended while the response was on its way.
            self.settle(now);
        }
    }

    /// Records a failed renewal, which makes the state uncertain.
    pub fn doubt(&mut self, now: BootInstant) {
        self.settle(now);
        self.confirmed = false;
    }

    /// Marks the grant as draining. Later confirmations do not extend it.
    pub fn drain(&mut self, now: BootInstant) {
        self.doubt(now);
        self.draining = true;
    }

    /// Sets the maximum hold time: no renewal extends the validity beyond `latest`.
    pub(crate) fn limit(&mut self, now: BootInstant, latest: BootInstant) {
        self.latest = Some(latest);
        self.settle(now);
    }

    /// Ends the validity now. The first reason is kept.
    pub fn end(&mut self, now: BootInstant, why: Lost) {
        self.settle(now);
        self.lost.get_or_insert(why);
    }

    /// Applies any forward jump of the wall clock, and records a loss if the validity has ended by
    /// `now`. The loss then stays, whatever the clocks say later.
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
