//! Measures what a batch costs.
//!
//! A batch takes a fixed time (a sync and a round trip) and a time for each command. A rate alone
//! would not do: small batches would make a healthy disk look slow, and a limit that follows a slow
//! sync would shrink the batches that make up for it.
//!
//! Each batch updates three models, in this order:
//!
//! 1. `latest` is fitted to the batches since the log last changed its speed.
//! 2. `confirmed` is `latest`, but it rises only as far as two batches in a row agree.
//! 3. `trusted` is `confirmed`, raised by as much as that has lately been too low.
//!
//! The sizes of batches follow the model at once. Refusals follow only what is confirmed, so one slow
//! sync refuses nobody. If recent batches are too alike to fit a line, one small batch *probes*.

mod fit;
mod model;
mod pace;

pub(crate) use model::{COMMANDS_PER_REQUEST, CostModel, size};
pub(crate) use pace::{NeighbourClass, Pace};

use fit::{Sample, SizeRange};
use model::BATCH_SECONDS_MIN;
use std::collections::VecDeque;
use std::time::Duration;

/// An idle log's cost is unknown after this, because the disk may have recovered unseen.
pub(crate) const STALE_AFTER: Duration = Duration::from_millis(250);
/// The samples that are kept. An older one would weigh less than 4 % of the newest.
const WINDOW: usize = 32;
/// Shorter than [`WINDOW`], so that a new probe comes before the last one is forgotten.
const PROBE_WINDOW: usize = WINDOW * 3 / 4;
/// The predictions that correct the model: enough to hold several stalls of an erratic disk.
const OUTCOMES: usize = 12;
/// A batch may miss its estimate by this share. Ordinary noise must not look like a new speed.
pub(crate) const TOLERANCE: f64 = 0.25;
/// A difference by this factor is no noise, so one batch is enough to show a new speed.
const CONTRADICTION_FACTOR: f64 = 2.0;
/// Scheduling alone causes such differences, which on a fast disk exceed any share.
const JITTER_SECONDS: f64 = 0.005;

/// What a batch took, and what `confirmed` estimated for it, in seconds.
#[derive(Debug)]
struct Outcome {
    measured: f64,
    estimated: f64,
}

#[derive(Debug, Default)]
pub(crate) struct Cost {
    /// The batches since the log last changed its speed, newest first.
    samples: VecDeque<Sample>,
    last_was_outlier: bool,
    /// Newest first.
    outcomes: VecDeque<Outcome>,
    latest: CostModel,
    confirmed: CostModel,
    trusted: CostModel,
}

impl Cost {
    /// Follows every batch. It sizes the next one, which harms nobody if it is wrong.
    pub(crate) fn latest(&self) -> CostModel {
        self.latest
    }

    /// Ignores a single slow batch. Refusals rest on it.
    pub(crate) fn trusted(&self) -> CostModel {
        self.trusted
    }

    /// Learns from a batch. Returns whether the batch before it confirms the new model.
    pub(crate) fn record(&mut self, size: f64, seconds: f64) -> bool {
        let new = Sample { size, seconds: seconds.max(BATCH_SECONDS_MIN) };
        let previous = self.samples.front().copied();
        self.forget_outdated(new);
        self.samples.push_front(new);
        self.latest = fit::fit(&self.samples, self.latest);

        let Some(previous) = previous else { return false };
        let is_confirmed = self.update_confirmed(new, previous);
        self.update_trusted(new);
        is_confirmed
    }

    /// Whether the batches are too alike to tell the two costs apart, and a smaller one would help.
    pub(crate) fn needs_probe(&self) -> bool {
        let sizes = SizeRange::of(self.samples.iter().take(PROBE_WINDOW));
        sizes.smallest > size(1, 0) && !sizes.shows_slope()
    }

    /// Drops the samples from before a change of speed, and makes room for `new`.
    fn forget_outdated(&mut self, new: Sample) {
        self.samples.retain(|old| !is_far_slower(*old, new) && !is_far_slower(new, *old));

        // A smaller change shows as two outliers in a row. The first of them stays.
        let expected = self.latest.estimate(new.size);
        let is_outlier = (new.seconds - expected).abs() > TOLERANCE * expected + JITTER_SECONDS;
        let has_changed = is_outlier && self.last_was_outlier;
        self.last_was_outlier = is_outlier && !has_changed;
        self.samples.truncate(if has_changed { 1 } else { WINDOW - 1 });
    }

    /// Lets `confirmed` rise by the smaller slowdown of the two batches, plus the tolerance. It
    /// falls at once. Returns whether it has reached `latest`.
    fn update_confirmed(&mut self, new: Sample, previous: Sample) -> bool {
        let slowdown = |batch: Sample| batch.seconds / self.confirmed.estimate_positive(batch.size);
        let size = new.size.max(previous.size);
        let wanted = slowdown(Sample { size, seconds: self.latest.estimate(size) });
        let shown_by_both = slowdown(new).min(slowdown(previous));
        let allowed = shown_by_both.max(1.0) * (1.0 + TOLERANCE);
        self.confirmed = self.latest.scaled((allowed / wanted).min(1.0));
        wanted <= allowed
    }

    /// On an erratic disk, the next batch never confirms a slow one. So `trusted` is scaled by
    /// `Σ measured / Σ estimated`, without the worst excess: a single stall changes nothing.
    fn update_trusted(&mut self, new: Sample) {
        let outcome =
            Outcome { measured: new.seconds, estimated: self.confirmed.estimate(new.size) };
        self.outcomes.truncate(OUTCOMES - 1);
        self.outcomes.push_front(outcome);

        let measured: f64 = self.outcomes.iter().map(|it| it.measured).sum();
        let estimated: f64 = self.outcomes.iter().map(|it| it.estimated).sum();
        let excesses = self.outcomes.iter().map(|it| it.measured - it.estimated);
        let worst_excess = excesses.fold(0.0, f64::max);
        let correction = (measured - worst_excess) / estimated;
        self.trusted = self.confirmed.scaled(correction.max(1.0));
    }
}

/// Whether no model can explain both batches. At worst, the time is proportional to the size.
fn is_far_slower(batch: Sample, other: Sample) -> bool {
    let growth = (batch.size / other.size).max(1.0);
    batch.seconds > CONTRADICTION_FACTOR * other.seconds * growth + JITTER_SECONDS
}
