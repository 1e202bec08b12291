//! Throughput, percentiles, CPU time, medians and ratios.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The result of one run.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Figures {
    pub(crate) per_second: f64,
    pub(crate) mean: Duration,
    pub(crate) p50: Duration,
    pub(crate) p99: Duration,
    pub(crate) p999: Duration,
    /// Absent if the server's processes are not known.
    cpu: Option<Cpu>,
}

/// Microseconds of CPU time a cycle. The client's counts because it shares the cores.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
struct Cpu {
    server: f64,
    client: f64,
}

impl Figures {
    /// Summarises the latencies of the cycles that completed in `time`, and the CPU time that the
    /// server and the client used meanwhile.
    pub(crate) fn new(
        mut cycles: Vec<Duration>,
        time: Duration,
        cpu: Option<(Duration, Duration)>,
    ) -> Self {
        let count = cycles.len() as f64;
        let each = |used: Duration| used.as_secs_f64() * 1e6 / count;
        cycles.sort_unstable();
        let at = |share: f64| {
            let index = (count * share) as usize;
            cycles.get(index.min(cycles.len().saturating_sub(1))).copied().unwrap_or_default()
        };
        Self {
            per_second: count / time.as_secs_f64(),
            mean: cycles.iter().sum::<Duration>().div_f64(count.max(1.0)),
            p50: at(0.5),
            p99: at(0.99),
            p999: at(0.999),
            cpu: cpu.map(|(server, client)| Cpu { server: each(server), client: each(client) }),
        }
    }

    /// The figures if each measured operation stands for `count` cycles.
    pub(crate) fn times(self, count: usize) -> Self {
        let count = count as f64;
        let cpu =
            self.cpu.map(|cpu| Cpu { server: cpu.server / count, client: cpu.client / count });
        Self { per_second: self.per_second * count, cpu, ..self }
    }

    /// The server's CPU time a cycle. Not a number if it is unknown, which meets no requirement.
    pub(crate) fn server_us(&self) -> f64 {
        self.cpu.map_or(f64::NAN, |cpu| cpu.server)
    }

    /// The median of each figure over several runs.
    pub(crate) fn middle(runs: &[Self]) -> Self {
        let duration = |pick: fn(&Self) -> Duration| {
            Duration::from_secs_f64(median(runs.iter().map(|run| pick(run).as_secs_f64())))
        };
        let cpu: Option<Vec<_>> = runs.iter().map(|run| run.cpu).collect();
        Self {
            per_second: median(runs.iter().map(|run| run.per_second)),
            mean: duration(|run| run.mean),
            p50: duration(|run| run.p50),
            p99: duration(|run| run.p99),
            p999: duration(|run| run.p999),
            cpu: cpu.map(|runs| Cpu {
                server: median(runs.iter().map(|cpu| cpu.server)),
                client: median(runs.iter().map(|cpu| cpu.client)),
            }),
        }
    }
}

impl fmt::Display for Figures {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = |duration: Duration| duration.as_secs_f64() * 1_000.0;
        let (p50, p99) = (ms(self.p50), ms(self.p99));
        write!(f, "{:>8.0} cycles/s", self.per_second)?;
        if let Some(Cpu { server, client }) = self.cpu {
            write!(f, "   CPU {server:>6.1} µs, client {client:>5.1}")?;
        }
        write!(f, "   P50 {p50:>7.3} ms   P99 {p99:>7.3} ms   P99.9 {:>7.3} ms", ms(self.p999))
    }
}

/// The median and the range of a figure over the rounds.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) struct Spread {
    pub(crate) median: f64,
    pub(crate) least: f64,
    pub(crate) most: f64,
}

impl Spread {
    pub(crate) fn of(values: impl IntoIterator<Item = f64>) -> Self {
        let values: Vec<_> = values.into_iter().collect();
        let end =
            |pick: fn(f64, f64) -> f64| values.iter().copied().reduce(pick).unwrap_or_default();
        Self { least: end(f64::min), most: end(f64::max), median: median(values) }
    }

    /// The ratios of paired runs. Pairing cancels drift in the machine's speed.
    pub(crate) fn of_pairs<T>(ours: &[T], theirs: &[T], pick: impl Fn(&T) -> f64) -> Self {
        Self::of(ours.iter().zip(theirs).map(|(our, their)| pick(our) / pick(their)))
    }

    /// The one with the larger median.
    pub(crate) fn max(self, other: Self) -> Self {
        if other.median > self.median { other } else { self }
    }
}

impl fmt::Display for Spread {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digits = f.precision().unwrap_or(2);
        write!(f, "{:.digits$} ({:.digits$}–{:.digits$})", self.median, self.least, self.most)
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
pub(crate) fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.into_iter().collect();
    values.sort_unstable_by(f64::total_cmp);
    let middle = values.len() / 2;
    match values.len() {
        0 => 0.0,
        n if n % 2 == 1 => values[middle],
        _ => f64::midpoint(values[middle - 1], values[middle]),
    }
}

/// The throughput ratio of paired runs.
pub(crate) fn ratio(ours: &[Figures], theirs: &[Figures]) -> Spread {
    Spread::of_pairs(ours, theirs, |run| run.per_second)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_middle_of_an_even_number_lies_between_two() {
        assert_eq!(median([4.0, 1.0, 3.0, 2.0]), 2.5);
        assert_eq!(median([9.0, 1.0, 3.0]), 3.0);
    }

    #[test]
    fn a_ratio_is_taken_pair_by_pair() {
        let spread = Spread::of_pairs(&[4.0, 30.0, 7.0], &[2.0, 10.0, 2.0], |value| *value);
        assert_eq!(spread.to_string(), "3.00 (2.00–3.50)");
    }

    #[test]
    fn cpu_time_is_shared_by_the_locks_of_a_batch() {
        let second = Duration::from_secs(1);
        let figures = Figures::new(vec![second; 1_000], second, Some((2 * second, second)));
        assert_eq!(figures.times(4).cpu, Some(Cpu { server: 500.0, client: 250.0 }));
    }

    #[test]
    fn percentiles_come_from_the_sorted_times() {
        let figures = Figures::new(
            (1..=2_000).rev().map(Duration::from_millis).collect(),
            Duration::from_secs(2),
            None,
        );
        assert_eq!(figures.per_second, 1_000.0);
        assert_eq!(
            [figures.p50, figures.p99, figures.p999],
            [1_001, 1_981, 1_999].map(Duration::from_millis)
        );
    }
}
