//! The ratios of a comparison, and the bounds that they must keep.

use std::str::FromStr;

use anyhow::Context as _;

use crate::figures::{Figures, Spread, median, ratio};

/// A measured figure with its name.
#[derive(Debug, Clone)]
pub(crate) struct Ratio {
    pub(crate) name: String,
    pub(crate) spread: Spread,
    /// The median run of the measured side and of its baseline.
    pub(crate) sides: Option<[Figures; 2]>,
    /// The same for a figure that is better when low, such as a time.
    pub(crate) costs: Option<[f64; 2]>,
}

impl Ratio {
    pub(crate) fn new(name: impl Into<String>, spread: Spread) -> Self {
        Self { name: name.into(), spread, sides: None, costs: None }
    }

    pub(crate) fn of_rates(name: impl Into<String>, ours: &[Figures], theirs: &[Figures]) -> Self {
        let sides = Some([ours, theirs].map(Figures::middle));
        Self { sides, ..Self::new(name, ratio(ours, theirs)) }
    }

    /// Divides their cost by ours, so that a high ratio is good, as with rates.
    pub(crate) fn of_costs(name: impl Into<String>, ours: &[f64], theirs: &[f64]) -> Self {
        let costs = Some([ours, theirs].map(|runs| median(runs.iter().copied())));
        Self { costs, ..Self::new(name, Spread::of_pairs(theirs, ours, |cost| *cost)) }
    }
}

/// Prints a Markdown table with the columns of the manual.
pub(crate) fn print(ratios: &[Ratio]) {
    let row = |[name, ratio, range, rates, cpu]: [&str; 5]| {
        println!("| {name:<20} | {ratio:>6} | {range:>13} | {rates:>17} | {cpu:>15} |");
    };
    row(["name", "ratio", "range", "cycles a second", "CPU µs a cycle"]);
    row(["---"; 5]);
    for Ratio { name, spread: Spread { median, least, most }, sides, .. } in ratios {
        let both =
            |pick: fn(&Figures) -> f64| match sides.as_ref().map(|it| it.each_ref().map(pick)) {
                Some([ours, theirs]) if ours.is_finite() => {
                    let digits = usize::from(ours.min(theirs) < 10.0);
                    format!("{ours:.digits$} / {theirs:.digits$}")
                }
                _ => String::new(),
            };
        let (ratio, range) = (format!("{median:.2}"), format!("{least:.2}–{most:.2}"));
        row([name, &ratio, &range, &both(|run| run.per_second), &both(Figures::server_us)]);
    }
}

/// `etcd@64=3`: with 64 workers at least 3 times etcd. `hot=3`: at least 3 times etcd's handovers.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Requirement {
    /// The name of the ratio.
    pub(crate) what: String,
    pub(crate) bound: f64,
}

impl FromStr for Requirement {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> anyhow::Result<Self> {
        let (what, ratio) = text.split_once('=').context("it has the form WHAT=RATIO")?;
        let bound = ratio.parse().with_context(|| format!("{ratio} is no ratio"))?;
        Ok(Self { what: what.to_owned(), bound })
    }
}

/// Prints each verdict. Fails if a requirement is missed or was not measured.
pub(crate) fn judge(required: &[Requirement], measured: &[Ratio]) -> anyhow::Result<()> {
    judge_by(required, measured, "at least", f64::ge)
}

/// Like [`judge`], for upper bounds.
pub(crate) fn judge_at_most(required: &[Requirement], measured: &[Ratio]) -> anyhow::Result<()> {
    judge_by(required, measured, "at most", f64::le)
}

fn judge_by(
    required: &[Requirement],
    measured: &[Ratio],
    words: &str,
    meets: fn(&f64, &f64) -> bool,
) -> anyhow::Result<()> {
    let mut missed = 0;
    for one in required {
        let found = measured.iter().find(|it| it.name == one.what).map(|it| it.spread.median);
        // A peer that completed nothing gives an infinite ratio, which proves nothing.
        let met = found.is_some_and(|ratio| ratio.is_finite() && meets(&ratio, &one.bound));
        missed += usize::from(!met);
        let verdict = if met { "met" } else { "MISSED" };
        let found = found.map_or("not measured".to_owned(), |ratio| format!("{ratio:.2}"));
        println!("{:<16} {words:<8} {:>5.2}: {found} {verdict}", one.what, one.bound);
    }
    anyhow::ensure!(missed == 0, "{missed} of {} requirements missed", required.len());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn measured(name: &str, value: f64) -> [Ratio; 1] {
        [Ratio::new(name, Spread::of([value]))]
    }

    #[test]
    fn what_was_not_measured_is_not_met() {
        let required = ["hot=3".parse().expect("a requirement")];
        assert!(judge(&required, &measured("hot", 3.0)).is_ok());
        assert!(judge(&required, &measured("hot", 2.9)).is_err());
        assert!(judge(&required, &measured("cold", 9.0)).is_err());
        assert!(judge(&required, &measured("hot", f64::INFINITY)).is_err());
    }

    #[test]
    fn an_upper_bound_is_missed_above_it() {
        let required = ["floor=1.5".parse().expect("a requirement")];
        assert!(judge_at_most(&required, &measured("floor", 1.5)).is_ok());
        assert!(judge_at_most(&required, &measured("floor", 1.6)).is_err());
    }
}
