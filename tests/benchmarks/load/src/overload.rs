//! Open-loop experiments on nodes whose disk and network are slowed, beside an earlier build.

mod brownout;
mod clients;
mod endurance;
mod false_alarms;
mod herd;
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

/// The worst run is judged, and a pause of the machine looks like a slow refusal or a high P99.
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
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Experiment {
    Brownout,
    Neighbours,
    Onset,
    Herd,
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
    requirement::judge_at_most(&args.at_most, &worst(|it| it.most)).and(least)
}

fn all_or<T: ValueEnum>(chosen: &[T]) -> &[T] {
    if chosen.is_empty() { T::value_variants() } else { chosen }
}
