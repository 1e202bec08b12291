//! Fits the cost model `seconds = fixed + slope·size` to the measured batches of the Raft log, by
//! weighted least squares. `fixed` is the time that every batch takes, and `slope` is the time that
//! each command adds.
//!
//! With the size `x` and the time `y` of each batch, it minimises `Σ w·(y − fixed − slope·x)²`. The
//! weight is `w = DECAY^age / y²`, where the newest batch has the age 0. Dividing by `y²` makes the
//! error relative, so that a small batch determines the fixed cost. With the weighted means `x̄`
//! and `ȳ`:
//!
//! ```text
//! Sxx = Σ w·(x − x̄)²      Sxy = Σ w·(x − x̄)(y − ȳ)      Syy = Σ w·(y − ȳ)²
//! slope = Sxy / Sxx       fixed = ȳ − slope·x̄
//! standard error of the slope = √((Syy − slope·Sxy) / (n − 2) / Sxx),   n = Σ DECAY^age
//! ```

use super::model::CostModel;
use std::collections::VecDeque;
use std::ops::RangeInclusive;

/// The weight of a batch relative to the next newer one. About the last ten batches decide.
const DECAY: f64 = 0.9;
/// The half-width of the slope's confidence interval, which gives about 95 %.
const STANDARD_ERRORS: f64 = 2.0;
/// The fixed cost and the slope each use up one degree of freedom.
const PARAMETERS: f64 = 2.0;
/// The largest batch must be this multiple of the smallest. Between closer sizes, the slope would
/// mostly measure the jitter of the sync.
const SIZE_RATIO_MIN: f64 = 1.5;

/// One measured batch.
#[derive(Debug, Clone, Copy)]
pub(super) struct Sample {
    pub(super) size: f64,
    pub(super) seconds: f64,
}

pub(super) struct SizeRange {
    pub(super) smallest: f64,
    largest: f64,
}

impl SizeRange {
    pub(super) fn of<'a>(samples: impl Iterator<Item = &'a Sample>) -> Self {
        let mut range = Self { smallest: f64::MAX, largest: 0.0 };
        for sample in samples {
            range.smallest = range.smallest.min(sample.size);
            range.largest = range.largest.max(sample.size);
        }
        range
    }

    /// Whether the sizes differ enough to tell the fixed cost from that of a command.
    pub(super) fn shows_slope(&self) -> bool {
        self.largest >= SIZE_RATIO_MIN * self.smallest
    }
}

/// Fits a model to `samples`, which are ordered newest first and must not be empty.
///
/// The slope is that of the `previous` model, scaled by how much the batches have become slower or
/// faster. It changes further only if it lies outside the confidence interval of the samples.
/// Otherwise the jitter of the disk sync would move the slope while batches are small.
pub(super) fn fit(samples: &VecDeque<Sample>, previous: CostModel) -> CostModel {
    let sums = WeightedSums::of(samples);
    let sizes = SizeRange::of(samples.iter());
    let mean = sums.mean();

    // Until the samples show otherwise, both costs are assumed to have changed by the same factor.
    let mut slope = previous.per_command * mean.seconds / previous.estimate_positive(mean.size);
    if sizes.shows_slope() {
        let plausible = sums.slope_interval();
        slope = slope.max(*plausible.start()).min(*plausible.end());
    }

    // The model passes through the mean, and neither cost may be negative.
    let per_command = slope.max(0.0).min(mean.seconds / mean.size);
    let fixed = (mean.seconds - per_command * mean.size).max(0.0);
    CostModel { fixed, per_command, largest: sizes.largest }
}

/// The sums of the formulas above. `wxy` is `Σ w·x·y`, and so on.
#[derive(Default)]
struct WeightedSums {
    n: f64,
    w: f64,
    wx: f64,
    wy: f64,
    wxx: f64,
    wxy: f64,
}

impl WeightedSums {
    fn of(samples: &VecDeque<Sample>) -> Self {
        let mut sums = Self::default();
        let mut decay = 1.0;
        for Sample { size, seconds } in samples {
            let weight = decay / (seconds * seconds);
            sums.n += decay;
            sums.w += weight;
            sums.wx += weight * size;
            sums.wy += weight * seconds;
            sums.wxx += weight * size * size;
            sums.wxy += weight * size * seconds;
            decay *= DECAY;
        }
        sums
    }

    fn mean(&self) -> Sample {
        Sample { size: self.wx / self.w, seconds: self.wy / self.w }
    }

    /// The confidence interval of the slope.
    fn slope_interval(&self) -> RangeInclusive<f64> {
        let mean = self.mean();
        let sxx = self.wxx - self.wx * mean.size;
        let sxy = self.wxy - self.wx * mean.seconds;
        // `Σ w·y²` equals `n`, because each weight is divided by `y²`.
        let syy = self.n - self.wy * mean.seconds;
        let slope = sxy / sxx;

        let residual = (syy - slope * sxy).max(0.0);
        let degrees_of_freedom = (self.n - PARAMETERS).max(1.0);
        let margin = STANDARD_ERRORS * (residual / degrees_of_freedom / sxx).sqrt();
        slope - margin..=slope + margin
    }
}
