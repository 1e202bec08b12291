//! Computes from the cost model how many requests a batch takes, how many requests per second the
//! Raft log then serves, and how many may be in flight. A *request* is an acquire or a new lease.
//!
//! Every batch takes a *fixed cost* (a disk sync and a round trip), plus a time for each request.
//! Larger batches therefore give more throughput, but delay each request for longer. The compromise
//! is the batch's *budget*: the time that its commands may add to the fixed cost. `delay_max` is
//! the setting for how long an admitted request should take at most.
//!
//! ```text
//! requests = budget / per_request
//! rate     = requests / (fixed + per_request × requests)
//! limit    = rate × delay_max                                 (Little's law)
//! ```
//!
//! A *flood* is a domain that asks for more than its share of an overloaded log. It gets a much
//! smaller budget while other domains, its *neighbours*, are active. A neighbour is *strict* if it
//! has the setting `strict_latency`.

use super::model::{BATCH_SECONDS_MIN, COMMANDS_PER_REQUEST, CostModel};
use crate::types::Settings;
use std::time::Duration;

/// The preferred budget, as a multiple of the fixed cost. With it, the log reaches 95 % of its peak
/// rate. A longer batch gains little, and delays everybody if the disk slows down while that batch
/// is in flight.
const EFFICIENT_FIXED_COSTS: f64 = 20.0;
/// The smallest budget, as a fraction of `delay_max`, so that a fast disk takes a burst in one
/// batch.
const DELAY_SHARE_MIN: f64 = 0.1;
/// The largest budget, as a fraction of `delay_max`. A request waits for the batch in flight and
/// then for its own, and both must fit into `delay_max`.
const DELAY_SHARE_MAX: f64 = 0.4;
/// On a slow disk, the budget may exceed [`DELAY_SHARE_MAX`] up to this multiple of the fixed cost,
/// which gives 90 % of the peak rate.
const SLOW_DISK_FIXED_COSTS: f64 = 10.0;
/// The exception for a slow disk applies only as far as one whole batch fits into this fraction of
/// `delay_max`.
const SLOW_DISK_DELAY_SHARE: f64 = 0.8;
/// A flood's budget while it has neighbours, as a multiple of the fixed cost. The neighbours'
/// latency then stays below twice its usual value.
const BESIDE_NON_FLOODING_FIXED_COSTS: f64 = 0.75;
/// The lower bound on a flood's budget next to neighbours that are not strict. On a very fast disk,
/// a smaller budget would slow the flood for a gain in latency that nobody notices.
const BESIDE_NON_FLOODING_SECONDS_MIN: f64 = 0.003;
/// A flood's budget while it has a strict neighbour, whose latency should hardly change, as a
/// multiple of the fixed cost.
const BESIDE_STRICT_FIXED_COSTS: f64 = 0.15;
/// The limit covers at least the batch in flight and the next, or the log would idle between them.
const BATCHES_IN_FLIGHT: f64 = 2.0;

/// How much protection from a flood a neighbour needs. The variants are ordered from least to most,
/// and the most demanding neighbour sets the flood's budget.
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
    /// Like `allowed`, but capped so that the requests and their releases fit into `batch_max`.
    pub(crate) requests: f64,
    /// The time of a batch with that many requests and their releases.
    pub(crate) seconds: f64,
}

impl Pace {
    /// Computes the pace of a flood next to `neighbour`. With `None`, it computes the pace of
    /// requests that are not throttled.
    ///
    /// A neighbour's request waits for the batch before its own. So its latency rises by the same
    /// factor by which the flood's requests lengthen a batch.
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

    /// The number of requests in flight at which a new request takes `delay`.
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
    // However slow the sync is, the budget is at least the fixed cost, so the log reaches half of
    // its peak rate.
    wanted.min(affordable).max(fixed)
}
