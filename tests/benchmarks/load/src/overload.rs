//! Open-loop experiments on nodes whose disk and network are slowed, beside an earlier build.

mod brownout;
mod clients;
mod endurance;
mod false_alarms;
mod herd;
mod herd_onset;
mod neighbours;
mod onset;
mod pauses;
mod site;
mod slow_holders;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::ensure;
use clap::ValueEnum;

use crate::figures::Spread;
use crate::requirement::{self, Ratio, Requirement};
use site::{Setup, Way};

/// The share of the runs that must keep a bound of `--mostly-at-most`. The P99 of an onset is that
/// of its one slowest request, so the worst of many onsets would measure only chance.
const MOSTLY: f64 = 0.8;
/// A pause of the machine looks like a slow refusal or a high P99.
/// So a scene with a longer pause is run again, whatever its figures are. The last try counts.
const PAUSE_MAX: Duration = Duration::from_millis(50);
const TRIES: u32 = 3;
/// A pause is no excuse for these, so every try counts.
const FAULTS: [&str; 3] = ["holders-lost", "closed-by-refusal", "herd-unanswered"];

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// An optimised build of the server.
    #[arg(long)]
    leasehold_bin: PathBuf,
    /// A build to run the same experiments on.
    #[arg(long)]
    before: Option<PathBuf>,
    /// All data goes below this directory. In memory, only the simulated disk takes time.
    #[arg(long, default_value = "/dev/shm")]
    dir: PathBuf,
    /// The experiments [default: all].
    #[arg(long, value_enum, value_delimiter = ',')]
    only: Vec<Experiment>,
    /// Where the clients connect [default: all].
    #[arg(long, value_enum, value_delimiter = ',')]
    way: Vec<Way>,
    /// The length of the experiment `endurance`.
    #[arg(long, default_value_t = 2)]
    minutes: u32,
    /// The least value of a figure in any run: `goodput=0.85`.
    #[arg(long)]
    require: Vec<Requirement>,
    /// The highest value of a figure in any run: `lost=0`.
    #[arg(long)]
    at_most: Vec<Requirement>,
    /// The highest value of a figure in four of five runs: `onset-p99-times=3`.
    #[arg(long)]
    mostly_at_most: Vec<Requirement>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Experiment {
    Brownout,
    Neighbours,
    Onset,
    Herd,
    HerdOnset,
    SlowHolders,
    FalseAlarms,
    Endurance,
}

/// The figures of one run, by name.
type Figures = Vec<(&'static str, f64)>;

/// Runs each scene on both builds, and keeps the figures of the new one.
struct Report<'a> {
    args: &'a Args,
    way: Way,
    figures: BTreeMap<&'static str, Vec<f64>>,
}

impl Report<'_> {
    async fn scene(
        &mut self,
        title: &str,
        run: impl AsyncFn(Setup<'_>) -> anyhow::Result<Figures>,
    ) -> anyhow::Result<()> {
        let (args, way) = (self.args, self.way);
        let on = async |binary: &Path, has_gate| {
            let (setup, mut tries) = (Setup { binary, dir: &args.dir, way, has_gate }, 1);
            let mut faults = Figures::new();
            loop {
                let (figures, pause) = pauses::longest_during(run(setup)).await?;
                let mut figures = figures?;
                figures.push(("machine-pause-ms", pause.as_millis() as f64));
                if pause <= PAUSE_MAX || tries == TRIES {
                    return anyhow::Ok([figures, faults].concat());
                }
                println!(
                    "\nThe machine paused, so \"{title}, {way}\" runs again. It gave {figures:.2?}"
                );
                faults.extend(figures.into_iter().filter(|(name, _)| FAULTS.contains(name)));
                tries += 1;
            }
        };
        let now = on(&args.leasehold_bin, true).await?;
        let before = match &args.before {
            Some(binary) => on(binary, false).await?,
            None => Figures::new(),
        };
        let show = |value: f64| {
            format!("{value:.*}", if value.fract() == 0.0 || value > 20.0 { 0 } else { 3 })
        };
        println!("\n{title}, {way}");
        for (name, value) in now {
            let earlier = before.iter().find(|(other, _)| *other == name);
            let earlier = earlier.map(|(_, value)| format!("   before {:>8}", show(*value)));
            println!("    {name:<20} {:>8}{}", show(value), earlier.unwrap_or_default());
            self.figures.entry(name).or_default().push(value);
        }
        Ok(())
    }
}

pub(crate) async fn run(args: &Args) -> anyhow::Result<()> {
    for binary in args.before.iter().chain([&args.leasehold_bin]) {
        ensure!(binary.is_file(), "{} is not a file", binary.display());
    }
    let mut report = Report { args, way: Way::One, figures: BTreeMap::new() };
    for experiment in all_or(&args.only) {
        for way in all_or(&args.way) {
            report.way = *way;
            match experiment {
                Experiment::Brownout => brownout::run(&mut report).await?,
                Experiment::Neighbours => neighbours::run(&mut report).await?,
                Experiment::Onset => onset::run(&mut report).await?,
                Experiment::Herd => herd::run(&mut report).await?,
                Experiment::HerdOnset => herd_onset::run(&mut report).await?,
                Experiment::SlowHolders => slow_holders::run(&mut report).await?,
                Experiment::FalseAlarms => false_alarms::run(&mut report).await?,
                Experiment::Endurance => endurance::run(&mut report).await?,
            }
        }
    }
    println!("\nall runs of the new build: median (range)");
    let spreads = report.figures.iter().map(|(name, all)| (*name, Spread::of(all.iter().copied())));
    let spreads: Vec<_> =
        spreads.inspect(|(name, spread)| println!("    {name:<20} {spread}")).collect();
    let worst = |pick: fn(&Spread) -> f64| -> Vec<_> {
        spreads.iter().map(|(name, it)| Ratio::new(*name, Spread::of([pick(it)]))).collect()
    };
    let least = requirement::judge(&args.require, &worst(|it| it.least));
    let most = requirement::judge_at_most(&args.at_most, &worst(|it| it.most));
    let mostly = judge_shares(&args.mostly_at_most, &report.figures);
    least.and(most).and(mostly)
}

/// Requires that [`MOSTLY`] of the runs keep each upper bound.
fn judge_shares(bounds: &[Requirement], figures: &BTreeMap<&str, Vec<f64>>) -> anyhow::Result<()> {
    let mut required = Vec::new();
    let mut shares = Vec::new();
    for Requirement { what, bound } in bounds {
        let name = format!("share of {what} up to {bound}");
        if let Some(runs) = figures.get(what.as_str()) {
            let within = runs.iter().filter(|value| *value <= bound).count();
            let share = within as f64 / runs.len() as f64;
            shares.push(Ratio::new(name.clone(), Spread::of([share])));
        }
        required.push(Requirement { what: name, bound: MOSTLY });
    }
    requirement::judge(&required, &shares)
}

fn all_or<T: ValueEnum>(chosen: &[T]) -> &[T] {
    if chosen.is_empty() { T::value_variants() } else { chosen }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_run_in_five_may_miss_a_bound() {
        let bounds: [Requirement; 1] = ["onset=3".parse().expect("a requirement")];
        let is_met = |name: &str, runs: [f64; 5]| {
            judge_shares(&bounds, &BTreeMap::from([(name, runs.to_vec())])).is_ok()
        };
        assert!(is_met("onset", [1.0, 2.0, 3.0, 3.0, 9.0]));
        assert!(!is_met("onset", [1.0, 2.0, 3.0, 3.1, 9.0]));
        assert!(!is_met("onset", [1.0, 2.0, 3.0, f64::NAN, 9.0]));
        assert!(!is_met("another", [1.0; 5]));
    }
}
