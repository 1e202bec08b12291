//! Measures how much slower a page is for any period of a full journal than for the last five minutes.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use leasehold_harness::Server;
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::connection::Connection;
use crate::dashboard::fetch;
use crate::figures::{Spread, alternate, median};

/// Each takes a period, and has a text that shows that it is no error.
const PAGES: [(&str, &str); 5] = [
    ("?", "P99"),
    ("journal?", "Charts of this period"),
    ("performance?", "P99"),
    ("domain?domain=team-1&", "P99"),
    ("job?client_id=nightly&", "Attempts"),
];
const FIVE_MINUTES_MS: u64 = 300_000;
/// The longest period of each step: a minute, a quarter of an hour, and two hours.
const PERIODS_MS: [u64; 3] = [2 * 3_600_000, 30 * 3_600_000, 7 * 86_400_000];
/// As in the generated week.
const DOMAINS: u64 = 12;
/// With three requests in a cycle, the domains together send 1,000 a second.
const CYCLE_EVERY: Duration = Duration::from_millis(3 * DOMAINS);
/// Requests per page, period and round.
const SAMPLES: u64 = 20;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// An optimised build of the server.
    #[arg(long)]
    leasehold_bin: PathBuf,
    /// A `journal-2.redb` with a week in it. The test `a_week_fits` of the statistics writes one.
    #[arg(long)]
    journal: PathBuf,
    /// All data goes below this directory.
    #[arg(long, default_value = "target/load")]
    dir: PathBuf,
    /// Pairs of runs, in alternating order.
    #[arg(long, default_value = "5")]
    rounds: NonZeroUsize,
    /// Fail if the slowest page takes more than this many times what the slowest takes for five minutes.
    #[arg(long)]
    at_most: Option<f64>,
}

pub(crate) async fn run(args: &Args) -> anyhow::Result<()> {
    std::fs::create_dir_all(&args.dir)?;
    let mut server = Server::builder(&args.leasehold_bin).inside(&args.dir).start();
    server.kill9();
    let bytes = std::fs::copy(&args.journal, server.data_dir().join("journal-2.redb"))
        .with_context(|| args.journal.display().to_string())?;
    server.restart();
    let mut teams = JoinSet::new();
    for team in 0..DOMAINS {
        teams.spawn(fill_five_minutes(server.addr(), team));
    }
    teams.join_all().await.into_iter().collect::<anyhow::Result<()>>()?;

    let periods: Vec<u64> = [FIVE_MINUTES_MS].into_iter().chain(PERIODS_MS).collect();
    let measure = async |&period_ms: &u64| times_ms(server.addr(), period_ms).await;
    let runs = alternate(&periods, args.rounds.get(), measure).await?;
    println!("a journal of {bytes} bytes; milliseconds for 5 min, 2 h, 30 h and 7 d");
    for (index, (page, _)) in PAGES.iter().enumerate() {
        let times =
            runs.iter().map(|rounds| format!("{:>8.2}", median(rounds.iter().map(|it| it[index]))));
        println!("/ui/{page:<28}{}", times.collect::<String>());
    }
    let slowest_page = |times: &Vec<f64>| times.iter().copied().fold(0.0, f64::max);
    let ratios = runs[1..].iter().map(|rounds| Spread::of_pairs(rounds, &runs[0], slowest_page));
    let slowest = ratios.fold(Spread::of([]), Spread::max);
    println!("the slowest page takes {slowest} times what the slowest takes for five minutes");
    ensure!(args.at_most.is_none_or(|most| slowest.median <= most), "long periods are too slow");
    Ok(())
}

/// The view of five minutes comes from memory, so it needs live traffic like that of the week.
async fn fill_five_minutes(addr: SocketAddr, team: u64) -> anyhow::Result<()> {
    let mut connection = Connection::open(addr).await?;
    let resource = format!("team-{team}/job");
    let ask = json!({ "resource": resource, "client_id": "worker", "ttl_ms": 10_000 });
    let until = Instant::now() + Duration::from_millis(FIVE_MINUTES_MS);
    let mut ticks = tokio::time::interval(CYCLE_EVERY);
    while ticks.tick().await.into_std() < until {
        let grant: Value = connection.call("/v1/acquire-lock", &ask).await?;
        let held = json!({ "resource": resource, "token": grant["token"] });
        connection.call::<Value>("/v1/renew-lock", &held).await?;
        connection.call::<Value>("/v1/release-lock", &held).await?;
    }
    Ok(())
}

/// The median time of each page.
async fn times_ms(addr: SocketAddr, period_ms: u64) -> anyhow::Result<Vec<f64>> {
    let mut connection = Connection::open(addr).await?;
    let mut medians = Vec::new();
    // Each request has a period of its own, because readers share the figures of equal ones.
    let mut window_ms = period_ms;
    for (page, text) in PAGES {
        let mut times = Vec::new();
        for _ in 0..SAMPLES {
            window_ms -= 1;
            let page = format!("{page}window_ms={window_ms}");
            times.push(fetch(&mut connection, (&page, text)).await?.as_secs_f64() * 1_000.0);
        }
        medians.push(median(times));
    }
    Ok(medians)
}
