//! Throughput, percentiles, medians and ratios.

use std::fmt;
use std::time::Duration;

/// The result of one run.
#[derive(Debug, Clone)]
pub(crate) struct Figures {
    pub(crate) per_second: f64,
    pub(crate) p50: Duration,
    pub(crate) p99: Duration,
    pub(crate) p999: Duration,
}

impl Figures {
    /// Summarises the latencies of the cycles that completed in `time`.
    pub(crate) fn new(mut cycles: Vec<Duration>, time: Duration) -> Self {
        cycles.sort_unstable();
        let at = |share: f64| {
            let index = (cycles.len() as f64 * share) as usize;
            cycles.get(index.min(cycles.len().saturating_sub(1))).copied().unwrap_or_default()
        };
        Self {
            per_second: cycles.len() as f64 / time.as_secs_f64(),
            p50: at(0.5),
            p99: at(0.99),
            p999: at(0.999),
        }
    }

    /// The figures if each measured operation stands for `count` cycles.
    pub(crate) fn times(self, count: usize) -> Self {
        Self { per_second: self.per_second * count as f64, ..self }
    }

    /// The median of each figure over several runs.
    pub(crate) fn middle(runs: &[Self]) -> Self {
        let duration = |pick: fn(&Self) -> Duration| {
            Duration::from_secs_f64(median(runs.iter().map(|run| pick(run).as_secs_f64())))
        };
        Self {
            per_second: median(runs.iter().map(|run| run.per_second)),
            p50: duration(|run| run.p50),
            p99: duration(|run| run.p99),
            p999: duration(|run| run.p999),
        }
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = |duration: Duration| duration.as_secs_f64() * 1_000.0;
        let (p50, p99) = (ms(self.p50), ms(self.p99));
        write!(f, "{:>9.0} cycles/s   P50 {p50:>8.3} ms   P99 {p99:>8.3} ms", self.per_second)?;
        write!(f, "   P99.9 {:>8.3} ms", ms(self.p999))
    }
}

/// Measures each contender once per round and returns the runs by contender. The order rotates
/// to cancel drift in the machine's speed.
pub(crate) async fn alternate<C, T>(
    contenders: &[C],
    rounds: usize,
    mut measure: impl AsyncFnMut(&C) -> anyhow::Result<T>,
) -> anyhow::Result<Vec<Vec<T>>> {
    let mut runs: Vec<_> = contenders.iter().map(|_| Vec::new()).collect();
    for round in 0..rounds {
        for at in (0..contenders.len()).map(|n| (n + round) % contenders.len()) {
            runs[at].push(measure(&contenders[at]).await?);
        }
    }
    Ok(runs)
}

/// The median, or 0 without values.
pub(crate) fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.collect();
    values.sort_unstable_by(f64::total_cmp);
    let middle = values.len() / 2;
    match values.len() {
        0 => 0.0,
        n if n % 2 == 1 => values[middle],
        _ => f64::midpoint(values[middle - 1], values[middle]),
    }
}

/// The median throughput ratio of paired runs. Pairing cancels drift in the machine's speed.
pub(crate) fn ratio(ours: &[Figures], theirs: &[Figures]) -> f64 {
    median(ours.iter().zip(theirs).map(|(our, their)| our.per_second / their.per_second))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_middle_of_an_even_number_lies_between_two() {
        assert_eq!(median([4.0, 1.0, 3.0, 2.0].into_iter()), 2.5);
        assert_eq!(median([9.0, 1.0, 3.0].into_iter()), 3.0);
    }

    #[test]
    fn percentiles_come_from_the_sorted_times() {
        let figures = Figures::new(
            (1..=2_000).rev().map(Duration::from_millis).collect(),
            Duration::from_secs(2),
        );
        assert_eq!(figures.per_second, 1_000.0);
        assert_eq!(
            [figures.p50, figures.p99, figures.p999],
            [1_001, 1_981, 1_999].map(Duration::from_millis)
        );
    }
}
