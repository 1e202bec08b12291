//! Measures whether pages slow down with the table, and what open dashboards cost clients.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use futures_util::future::try_join_all;
use leasehold_harness::{Client, Server, ask, eventually, with};
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use crate::connection::Connection;
use crate::drive::{self, Service};
use crate::figures::{Figures, Spread, alternate, median, ratio};
use crate::million;

/// Each page, and a text that shows that it is no error. The open dashboards take them in turn.
const PAGES: &[(&str, &str)] = &[
    ("", "P99"),
    ("locks", "worker-"),
    ("lock?resource=shop/lock-0000100", "worker-"),
    ("clients", "worker-"),
    ("leases", "worker-"),
    ("history", "worker-"),
    ("performance", "P99"),
    ("cluster", "Leader"),
    ("locks?domain=shop", "worker-"),
    ("locks?client_id=worker-0", "lock-0000001"),
    ("locks?search=lock-00001", "worker-"),
    ("locks?sort=oldest", "worker-"),
    ("locks?sort=newest", "worker-"),
    ("client?client_id=worker-0", "lock-00000"),
    ("audit", "</main>"),
    ("policies", "</main>"),
    ("locks?state=contended", "worker-"),
];
/// These read every name or every contended lock, so their ratio has no threshold.
const SCANS: &[(&str, &str)] =
    &[("locks?search=0000999", "worker-"), ("locks?sort=waiters", "worker-")];
const FEW: u64 = 1_000;
/// Requests per page, node and round.
const SAMPLES: usize = 20;
/// The time between two events of `/ui/events`.
const TICK: Duration = Duration::from_secs(2);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// An optimised build of the server.
    #[arg(long)]
    leasehold_bin: PathBuf,
    /// All data goes below this directory.
    #[arg(long, default_value = "target/load")]
    dir: PathBuf,
    /// Every tenth has a waiter, which takes an open file.
    #[arg(long, default_value_t = 100_000, value_parser = clap::value_parser!(u64).range(FEW..))]
    locks: u64,
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..))]
    dashboards: u32,
    #[arg(long, default_value_t = 64)]
    connections: usize,
    /// Pairs of runs, in alternating order.
    #[arg(long, default_value = "5")]
    rounds: NonZeroUsize,
    #[arg(long, default_value_t = drive::SECONDS)]
    seconds: f64,
    /// Fail if a page takes more than this many times what it takes among 1,000 locks.
    #[arg(long)]
    pages_at_most: Option<f64>,
    /// Fail if open dashboards leave less than this share of the throughput.
    #[arg(long)]
    throughput_at_least: Option<f64>,
}

pub(crate) async fn run(args: &Args) -> anyhow::Result<()> {
    let time = Duration::try_from_secs_f64(args.seconds).context("--seconds")?;
    std::fs::create_dir_all(&args.dir)?;
    let (few, full) = (start(args, FEW), start(args, args.locks));
    let waiters = [enqueue(&few, FEW)?, enqueue(&full, args.locks)?];
    println!("{:<38} {:>10} {FEW:>10} locks, a tenth with a waiter", "", args.locks);
    let slowest = compare(args, PAGES, [full.addr(), few.addr()]).await?;
    println!("the slowest page takes {slowest} times what it takes among 1,000 locks\n\nscans:");
    compare(args, SCANS, [full.addr(), few.addr()]).await?;
    ensure!(has_waiters(&few, waiters[0].len()), "the waits ended early: use fewer rounds");
    // A wait lasts a minute at most, and its end would disturb a run.
    drop((waiters, few));
    eventually("the waiters have left", || has_waiters(&full, 0));

    let service = Service::of(&full);
    let measure = async |&open: &u32| {
        let tabs = (0..open).zip(PAGES.iter().cycle());
        let tabs = tabs.map(|(i, page)| refresh(full.addr(), *page, TICK * i / open));
        tokio::select! {
            Err(error) = try_join_all(tabs) => Err(error),
            figures = service.cycles(args.connections, time) => figures,
        }
    };
    let runs = alternate(&[args.dashboards, 0], args.rounds.get(), measure).await?;
    let share = ratio(&runs[0], &runs[1]);
    println!("\nwith     {}\nwithout  {}", Figures::middle(&runs[0]), Figures::middle(&runs[1]));
    println!("with {} open dashboards: {share} of the cycles without", args.dashboards);
    ensure!(
        args.pages_at_most.is_none_or(|most| slowest.median <= most),
        "pages too slow when full"
    );
    ensure!(
        args.throughput_at_least.is_none_or(|least| share.median >= least),
        "dashboards cost too much"
    );
    Ok(())
}

fn name(i: u64) -> String {
    format!("shop/lock-{i:07}")
}

/// Both nodes have enough of everything to fill each page, so the pages have equal sizes.
fn start(args: &Args, locks: u64) -> Server {
    let server = Server::builder(&args.leasehold_bin).inside(&args.dir).start();
    let client = |i| format!("worker-{}", if i < 100 { 0 } else { i % 50 });
    million::fill_with(server.addr(), locks, |i| (name(i), client(i)));
    server
}

fn enqueue(server: &Server, locks: u64) -> anyhow::Result<Vec<Client>> {
    let mut waiters = Vec::new();
    for i in (0..locks).step_by(10) {
        let client = format!("worker-{}", 51 + i / 10 % 5);
        let body = with(ask(&name(i), &client, 600_000), json!({"wait_ms": 60_000}));
        let mut waiter = Client::try_new(server.addr()).context("see `ulimit -n`")?;
        waiter.begin("/v1/acquire-lock", &body);
        waiters.push(waiter);
        // In portions, which the node does not shed.
        if waiters.len() % 500 == 0 || i + 10 >= locks {
            eventually("all wait", || has_waiters(server, waiters.len()));
        }
    }
    Ok(waiters)
}

fn has_waiters(server: &Server, count: usize) -> bool {
    server.client().get("/v1/stats").ok()["waiters"] == count
}

/// Prints each page's time on both nodes, and returns the largest ratio.
async fn compare(
    args: &Args,
    pages: &[(&str, &str)],
    nodes: [SocketAddr; 2],
) -> anyhow::Result<Spread> {
    let mut largest = Spread::of([]);
    for page in pages {
        let measure = async |&addr: &SocketAddr| {
            let (mut connection, mut times) = (Connection::open(addr).await?, Vec::new());
            for _ in 0..SAMPLES {
                times.push(fetch(&mut connection, *page).await?.as_secs_f64() * 1_000.0);
            }
            Ok(median(times))
        };
        let runs = alternate(&nodes, args.rounds.get(), measure).await?;
        let ratio = Spread::of_pairs(&runs[0], &runs[1], |ms| *ms);
        let [full, few] = [0, 1].map(|node| median(runs[node].iter().copied()));
        println!("/ui/{:<34} {full:>7.3} ms {few:>7.3} ms   {ratio}", page.0);
        largest = largest.max(ratio);
    }
    Ok(largest)
}

pub(crate) async fn fetch(
    connection: &mut Connection,
    (page, text): (&str, &str),
) -> anyhow::Result<Duration> {
    let started = Instant::now();
    let html = connection.get(&format!("/ui/{page}")).await?;
    let time = started.elapsed();
    let html = String::from_utf8_lossy(&html);
    ensure!(html.contains(text), "/ui/{page}: no {text} in {html}");
    Ok(time)
}

/// Fetches a page at every event, as an open tab does. Returns only on failure.
async fn refresh(addr: SocketAddr, page: (&str, &str), delay: Duration) -> anyhow::Result<()> {
    // Spread over one tick, so that the load is steady from the start.
    tokio::time::sleep(delay).await;
    let (mut connection, mut events) =
        (Connection::open(addr).await?, TcpStream::connect(addr).await?);
    events.write_all(b"GET /ui/events HTTP/1.0\r\nHost: localhost\r\n\r\n").await?;
    let mut lines = BufReader::new(events).lines();
    loop {
        if lines.next_line().await?.context("the events ended")?.starts_with("data:") {
            // The load changes what the lists show, so any whole page will do.
            fetch(&mut connection, (page.0, "</main>")).await?;
        }
    }
}
