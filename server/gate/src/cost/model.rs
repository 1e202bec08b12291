//! The model of how long the Raft log takes to commit a batch of commands: `seconds = fixed +
//! per_command × size`.
//!
//! The [`size`] of a batch is a weighted count of its commands. A *request*, which is an acquire or
//! a new lease, weighs more than other commands such as releases.

use crate::types::Settings;

/// Each request costs the log two commands: the request itself, and later the command that ends its
/// grant or lease.
pub(crate) const COMMANDS_PER_REQUEST: f64 = 2.0;
/// A lower bound on the time of a batch, so that rates stay finite.
pub(super) const BATCH_SECONDS_MIN: f64 = 1e-6;
/// A request has more bytes and more work than its release.
const REQUEST_WEIGHT: f64 = 1.4;
/// The weight of a command that is not a request. It and [`REQUEST_WEIGHT`] average 1, so the size
/// of a batch with as many releases as requests equals its number of commands.
const OTHER_WEIGHT: f64 = 0.6;
/// The model is extrapolated only up to this multiple of the largest measured batch. Beyond that, a
/// small error in `per_command` would refuse requests that the log could serve.
const EXTRAPOLATION_MAX: f64 = 2.0;

/// The size of a batch in average commands.
pub(crate) fn size(requests: usize, others: usize) -> f64 {
    REQUEST_WEIGHT * requests as f64 + OTHER_WEIGHT * others as f64
}

/// Predicts the time of a batch from its [`size`].
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct CostModel {
    /// The seconds that every batch takes: a sync and a round trip.
    pub(crate) fixed: f64,
    /// The seconds that each command adds.
    pub(crate) per_command: f64,
    /// The size of the largest batch that the model was fitted to.
    pub(crate) largest: f64,
}

impl CostModel {
    /// The seconds that a batch of this size takes.
    pub(crate) fn estimate(self, size: f64) -> f64 {
        self.fixed + self.per_command * size
    }

    /// Like [`Self::estimate`], but too low rather than too high for a size that was not measured.
    pub(crate) fn estimate_capped(self, size: f64) -> f64 {
        self.estimate(size.min(EXTRAPOLATION_MAX * self.largest))
    }

    /// Like [`Self::estimate`], but never zero, so that it can be a divisor. A model without
    /// samples estimates zero.
    pub(super) fn estimate_positive(self, size: f64) -> f64 {
        const NANOSECOND: f64 = 1e-9;
        self.estimate(size).max(NANOSECOND)
    }

    /// The requests per second that the log serves in batches of `batch_max` commands, however long
    /// such a batch takes.
    pub(crate) fn peak_rate(self, settings: &Settings) -> f64 {
        let size = settings.batch_max as f64;
        size / COMMANDS_PER_REQUEST / self.estimate(size).max(BATCH_SECONDS_MIN)
    }

    pub(super) fn scaled(self, factor: f64) -> Self {
        Self { fixed: factor * self.fixed, per_command: factor * self.per_command, ..self }
    }
}
