//! Estimates how long the Raft log takes to commit a batch of commands, which is called its *cost*.
//!
//! The model is a line: a fixed time for each batch (a disk sync and a round trip), plus a time for
//! each command. A single rate of commands per second would not do. Small batches would make a
//! healthy disk look slow, and after a slow sync the lower rate would shrink the batches, just when
//! larger ones are needed to catch up.
//!
//! Each measured batch updates three versions of the model, in this order:
//!
//! 1. `latest` is fitted to the batches since the log last changed its speed.
//! 2. `confirmed` follows `latest`, but gets slower only as far as two batches in a row agree.
//! 3. `trusted` is `confirmed`, scaled up by as much as `confirmed` has recently underestimated.
//!
//! The size of the next batch is computed from `latest`, so it adapts at once. Refusals are based
//! on `trusted`, so one slow sync refuses nobody. If the recent batches are too similar in size to
//! fit a line, admission control sends a *probe*, which is a batch that is kept small on purpose.

mod fit;
mod model;
mod pace;

pub(crate) use model::{COMMANDS_PER_REQUEST, CostModel, size};
pub(crate) use pace::{NeighbourClass, Pace};

use fit::{Sample, SizeRange};
use model::BATCH_SECONDS_MIN;
use std::collections::VecDeque;
use std::time::Duration;

/// After the log has been idle for this long, the estimate causes no refusals, because a slow disk
/// may have recovered in the meantime.
pub(crate) const STALE_AFTER: Duration = Duration::from_millis(250);
/// The samples that are kept. An older one would weigh less than 4 % of the newest.
const WINDOW: usize = 32;
/// How many of the latest samples must vary in size for no probe to be needed. It is less than
/// [`WINDOW`], so that a new probe is sent before the last one is forgotten.
const PROBE_WINDOW: usize = WINDOW * 3 / 4;
/// How many recent estimates are compared with their measurements to compute `trusted`. They are
/// enough to include several stalls of an erratic disk.
const OUTCOMES: usize = 12;
/// The fraction by which a batch may differ from its estimate without being an outlier. Ordinary
/// noise must not look like a change of speed.
pub(crate) const TOLERANCE: f64 = 0.25;
/// A difference by this factor cannot be noise, so a single batch is enough to show a change of
/// speed.
const CONTRADICTION_FACTOR: f64 = 2.0;
/// A difference that the scheduling of threads alone can cause. It is allowed on top of the
/// relative tolerances, because on a fast disk it exceeds the whole time of a batch.
const JITTER_SECONDS: f64 = 0.005;

/// What a batch took, and what `confirmed` estimated for it, in seconds.
#[derive(Debug)]
struct Outcome {
    measured: f64,
    estimated: f64,
}

/// The recent measurements, and the three models that are derived from them.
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
    /// The model that follows every batch at once. It sets the size of the next batch, where an
    /// error refuses no request.
    pub(crate) fn latest(&self) -> CostModel {
        self.latest
    }

    /// The model that ignores a single slow batch. Refusals are based on it.
    pub(crate) fn trusted(&self) -> CostModel {
        self.trusted
    }

    /// Updates the models with a measured batch. Returns whether this batch and the previous one
    /// together confirm `latest`.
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

    /// Whether the recent batches are too similar in size to tell the fixed cost from the cost of a
    /// command, and a smaller batch is possible.
    pub(crate) fn needs_probe(&self) -> bool {
        let sizes = SizeRange::of(self.samples.iter().take(PROBE_WINDOW));
        sizes.smallest > size(1, 0) && !sizes.shows_slope()
    }

    /// Drops the samples from before a change of speed, and makes room for `new`.
    fn forget_outdated(&mut self, new: Sample) {
        self.samples.retain(|old| !is_far_slower(*old, new) && !is_far_slower(new, *old));

        // A smaller change of speed shows as two outliers in a row. Of the old samples, only the
        // first of these outliers is then kept.
        let expected = self.latest.estimate(new.size);
        let is_outlier = (new.seconds - expected).abs() > TOLERANCE * expected + JITTER_SECONDS;
        let has_changed = is_outlier && self.last_was_outlier;
        self.last_was_outlier = is_outlier && !has_changed;
        self.samples.truncate(if has_changed { 1 } else { WINDOW - 1 });
    }

    /// Moves `confirmed` towards `latest`, and returns whether it has got there. It follows a
    /// faster model at once. It follows a slower one only by the smaller of the slowdowns that the
    /// last two batches show, plus the tolerance.
    fn update_confirmed(&mut self, new: Sample, previous: Sample) -> bool {
        let slowdown = |batch: Sample| batch.seconds / self.confirmed.estimate_positive(batch.size);
        let size = new.size.max(previous.size);
        // How many times slower than `confirmed` the model `latest` is.
        let wanted = slowdown(Sample { size, seconds: self.latest.estimate(size) });
        let shown_by_both = slowdown(new).min(slowdown(previous));
        let allowed = shown_by_both.max(1.0) * (1.0 + TOLERANCE);
        self.confirmed = self.latest.scaled((allowed / wanted).min(1.0));
        wanted <= allowed
    }

    /// Sets `trusted` to `confirmed`, scaled up by `Σ measured / Σ estimated` over the recent
    /// batches.
    ///
    /// On an erratic disk slow and fast batches alternate, so no slow batch is ever confirmed, and
    /// `confirmed` alone would admit too much. The largest excess over an estimate is left out of
    /// the sum, so that a single stall changes nothing.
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

/// Whether `batch` took so much longer than `other` that the log's speed must have changed between
/// them. At one speed, the time grows at most in proportion to the size.
fn is_far_slower(batch: Sample, other: Sample) -> bool {
    let growth = (batch.size / other.size).max(1.0);
    batch.seconds > CONTRADICTION_FACTOR * other.seconds * growth + JITTER_SECONDS
}
