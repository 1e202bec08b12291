//! Derives the size of a batch, the rate of the log and the limit from the cost model.
//!
//! A batch gets a *budget*: the time that its commands may add to the fixed cost.
//!
//! ```text
//! requests = budget / per_request
//! rate     = requests / (fixed + per_request × requests)
//! limit    = rate × delay_max                                 (Little's law)
//! ```

use super::model::{BATCH_SECONDS_MIN, COMMANDS_PER_REQUEST, CostModel};
use crate::types::Settings;
use std::time::Duration;

/// With a budget of this many fixed costs, the log reaches 95 % of its peak rate. A longer batch
/// gains little, and delays everybody if the disk slows down while it is in flight.
const EFFICIENT_FIXED_COSTS: f64 = 20.0;
/// This share of `delay_max` is always affordable, so a fast disk takes a burst in one batch.
const DELAY_SHARE_MIN: f64 = 0.1;
/// A request waits for the batch in flight and for its own. At this share, both fit into `delay_max`.
const DELAY_SHARE_MAX: f64 = 0.4;
/// A slow disk may exceed [`DELAY_SHARE_MAX`] up to this many fixed costs, for 90 % of its peak rate.
const SLOW_DISK_FIXED_COSTS: f64 = 10.0;
/// Even then, one whole batch must fit into this share of `delay_max`.
const SLOW_DISK_DELAY_SHARE: f64 = 0.8;
/// A flood's budget beside non-flooding domains. Their latency stays below twice its usual value.
const BESIDE_NON_FLOODING_FIXED_COSTS: f64 = 0.75;
/// On a very fast disk, a smaller budget would slow the flood for a gain that nobody notices.
const BESIDE_NON_FLOODING_SECONDS_MIN: f64 = 0.003;
/// A flood's budget beside a strict domain, whose latency should hardly change.
const BESIDE_STRICT_FIXED_COSTS: f64 = 0.15;
/// The limit covers at least the batch in flight and the next, or the log would idle between them.
const BATCHES_IN_FLIGHT: f64 = 2.0;

/// The most demanding domain that shares the log with a flood.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum NeighbourClass {
    NonFlooding,
    Strict,
}

/// How many requests a batch takes, and how long it then lasts.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Pace {
    /// The requests that fit into the budget. It may be a fraction, or more than a batch can hold.
    pub(crate) allowed: f64,
    /// The same, but they and their releases fit into `batch_max`.
    pub(crate) requests: f64,
    pub(crate) seconds: f64,
}

impl Pace {
    /// The pace of a flood beside `neighbour`, or without one, that of any other requests.
    ///
    /// A neighbour's request waits for the batch before it. So its latency rises by the factor that
    /// the flood adds to the fixed cost.
    pub(crate) fn new(
        model: CostModel,
        settings: &Settings,
        neighbour: Option<NeighbourClass>,
    ) -> Self {
        // A fit may find no fixed cost, but no batch is quicker than one command.
        let fixed = model.fixed.max(model.per_command);
        let per_request = COMMANDS_PER_REQUEST * model.per_command;
        let full = full_budget(fixed, settings.delay_max).max(per_request);
        let budget = match neighbour {
            None => full,
            Some(NeighbourClass::NonFlooding) => (BESIDE_NON_FLOODING_FIXED_COSTS * fixed)
                .max(BESIDE_NON_FLOODING_SECONDS_MIN)
                .min(full),
            Some(NeighbourClass::Strict) => BESIDE_STRICT_FIXED_COSTS * fixed,
        };

        let allowed = if per_request > 0.0 { budget / per_request } else { f64::INFINITY };
        let requests = allowed.min(settings.batch_max as f64 / COMMANDS_PER_REQUEST);
        let seconds = (fixed + per_request * requests).max(BATCH_SECONDS_MIN);
        Self { allowed, requests, seconds }
    }

    /// Requests per second.
    pub(crate) fn rate(self) -> f64 {
        self.requests / self.seconds
    }

    /// With this many in flight, a new request takes `delay`.
    pub(crate) fn concurrency_limit(self, delay: Duration, round_trip: Duration) -> usize {
        let delay_min = BATCHES_IN_FLIGHT * self.seconds + round_trip.as_secs_f64();
        (self.rate() * delay.as_secs_f64().max(delay_min)).ceil() as usize
    }
}

/// The budget in seconds while no neighbour needs protection.
fn full_budget(fixed: f64, delay_max: Duration) -> f64 {
    let delay = delay_max.as_secs_f64();
    let wanted = (EFFICIENT_FIXED_COSTS * fixed).max(DELAY_SHARE_MIN * delay);
    let on_slow_disk = (SLOW_DISK_FIXED_COSTS * fixed).min(SLOW_DISK_DELAY_SHARE * delay - fixed);
    let affordable = on_slow_disk.max(DELAY_SHARE_MAX * delay);
    // However slow the sync is, the log spends half of its time on commands.
    wanted.min(affordable).max(fixed)
}
