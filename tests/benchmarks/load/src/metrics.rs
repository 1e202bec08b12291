//! Measures the time of a scrape on a full node, and what scraping costs clients.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use leasehold_harness::Server;

use crate::connection::Connection;
use crate::drive::{self, Service};
use crate::figures::{Figures, Spread, alternate, ratio};
use crate::million;

const SAMPLES: usize = 200;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// An optimised build of the server.
    #[arg(long)]
    leasehold_bin: PathBuf,
    /// All data goes below this directory.
    #[arg(long, default_value = "target/load")]
    dir: PathBuf,
    /// Each has its own domain and client.
    #[arg(long, default_value_t = 100_000)]
    locks: u64,
    /// Connections that stay open while scrapes are timed. Each takes an open file.
    #[arg(long, default_value_t = 10_000)]
    idle: usize,
    #[arg(long, default_value_t = 64)]
    connections: usize,
    /// Pairs of runs, in alternating order.
    #[arg(long, default_value = "5")]
    rounds: NonZeroUsize,
    #[arg(long, default_value_t = drive::SECONDS)]
    seconds: f64,
    /// Fail if the median scrape of the full node takes more milliseconds.
    #[arg(long)]
    scrape_ms_at_most: Option<f64>,
    /// Fail if a scrape each second leaves less than this share of the throughput.
    #[arg(long)]
    throughput_at_least: Option<f64>,
}

pub(crate) async fn run(args: &Args) -> anyhow::Result<()> {
    let time = Duration::try_from_secs_f64(args.seconds).context("--seconds")?;
    std::fs::create_dir_all(&args.dir)?;
    let server = Server::builder(&args.leasehold_bin)
        .inside(&args.dir)
        .flag("--connections-max", args.idle + args.connections + 100)
        .start();
    let addr = server.addr();
    time_scrapes(&server).await?;
    million::fill_with(addr, args.locks, |i| (format!("shop-{i}/lock"), format!("worker-{i}")));
    let full = time_scrapes(&server).await?;
    let mut idle = Vec::new();
    for _ in 0..args.idle {
        let mut connection = Connection::open(addr).await.context("see `ulimit -n`")?;
        // The node soon closes a connection that has sent nothing.
        connection.get("/livez").await?;
        idle.push(connection);
    }
    let scrape_ms = full.max(time_scrapes(&server).await?);
    drop(idle);

    let service = Service::of(&server);
    let cycles = || service.cycles(args.connections, time);
    // The first run also pays for closing the idle connections.
    cycles().await?;
    let measure = async |&scraped: &bool| {
        tokio::select! {
            Err(error) = scrape_each_second(addr), if scraped => Err(error),
            figures = cycles() => figures,
        }
    };
    let runs = alternate(&[true, false], args.rounds.get(), measure).await?;
    let share = ratio(&runs[0], &runs[1]);
    println!("\nwith     {}\nwithout  {}", Figures::middle(&runs[0]), Figures::middle(&runs[1]));
    println!("with a scrape each second: {share} of the cycles without");
    ensure!(args.scrape_ms_at_most.is_none_or(|most| scrape_ms <= most), "scrapes are too slow");
    ensure!(
        args.throughput_at_least.is_none_or(|least| share.median >= least),
        "scrapes cost too much"
    );
    Ok(())
}

/// Prints a line, and returns the median in milliseconds.
async fn time_scrapes(server: &Server) -> anyhow::Result<f64> {
    let (mut connection, mut times) = (Connection::open(server.addr()).await?, Vec::new());
    for _ in 0..SAMPLES {
        let started = Instant::now();
        connection.get("/metrics").await?;
        times.push(started.elapsed().as_secs_f64() * 1_000.0);
    }
    let ms = Spread::of(times);
    let scrape = server.client().get("/metrics");
    let text = String::from_utf8_lossy(&scrape.body);
    println!(
        "{:>7} locks {:>6} descriptors {:>5} series: a scrape takes {ms} ms",
        scrape.metric("leasehold_grants "),
        scrape.metric("process_open_fds "),
        text.lines().filter(|line| !line.starts_with('#')).count(),
    );
    Ok(ms.median)
}

/// Returns only on failure.
async fn scrape_each_second(addr: SocketAddr) -> anyhow::Result<()> {
    let mut connection = Connection::open(addr).await?;
    let mut seconds = tokio::time::interval(Duration::from_secs(1));
    loop {
        seconds.tick().await;
        connection.get("/metrics").await?;
    }
}
