//! A ratio that a comparison must reach, or must not exceed.

use std::str::FromStr;

use anyhow::Context as _;

/// Measured ratios with their names.
pub(crate) type Ratios = Vec<(String, f64)>;

/// `etcd@64=3`: at 64 connections at least 3 times etcd. `hot=3`: at least 3 times etcd's handovers.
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
pub(crate) fn judge(required: &[Requirement], measured: &[(String, f64)]) -> anyhow::Result<()> {
    judge_by(required, measured, "at least", f64::ge)
}

/// Like [`judge`], for upper bounds.
pub(crate) fn judge_at_most(
    required: &[Requirement],
    measured: &[(String, f64)],
) -> anyhow::Result<()> {
    judge_by(required, measured, "at most", f64::le)
}

fn judge_by(
    required: &[Requirement],
    measured: &[(String, f64)],
    words: &str,
    meets: fn(&f64, &f64) -> bool,
) -> anyhow::Result<()> {
    let mut missed = 0;
    for one in required {
        let found = measured.iter().find(|(what, _)| *what == one.what).map(|(_, ratio)| *ratio);
        // A peer that completed nothing gives an infinite ratio, which proves nothing.
        let met = found.is_some_and(|ratio| ratio.is_finite() && meets(&ratio, &one.bound));
        missed += usize::from(!met);
        let verdict = if met { "met" } else { "MISSED" };
        let found = found.map_or("not measured".to_owned(), |ratio| format!("{ratio:.2}"));
        println!("{:<14} {words:<8} {:>5.2}: {found} {verdict}", one.what, one.bound);
    }
    anyhow::ensure!(missed == 0, "{missed} of {} requirements missed", required.len());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_not_measured_is_not_met() {
        let required = ["hot=3".parse().expect("a requirement")];
        assert!(judge(&required, &[("hot".to_owned(), 3.0)]).is_ok());
        assert!(judge(&required, &[("hot".to_owned(), 2.9)]).is_err());
        assert!(judge(&required, &[("cold".to_owned(), 9.0)]).is_err());
        assert!(judge(&required, &[("hot".to_owned(), f64::INFINITY)]).is_err());
    }

    #[test]
    fn an_upper_bound_is_missed_above_it() {
        let required = ["floor=1.5".parse().expect("a requirement")];
        assert!(judge_at_most(&required, &[("floor".to_owned(), 1.5)]).is_ok());
        assert!(judge_at_most(&required, &[("floor".to_owned(), 1.6)]).is_err());
    }
}
