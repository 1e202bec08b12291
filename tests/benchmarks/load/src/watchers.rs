//! Measures how much idle watchers slow the clients of other locks.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::ensure;
use leasehold_harness::{Server, WatchItem, Watcher, ask, eventually};

use crate::drive::{self, Service};
use crate::figures::{Figures, alternate, ratio};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// An optimised build of the server.
    #[arg(long)]
    leasehold_bin: PathBuf,
    /// All data goes below this directory.
    #[arg(long, default_value = "target/load")]
    dir: PathBuf,
    /// A third each watch a resource, a prefix and a domain.
    #[arg(long, default_value_t = 1_000)]
    watchers: usize,
    #[arg(long, default_value_t = 64)]
    connections: usize,
    /// Pairs of runs, with and without watchers, in alternating order.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    #[arg(long, default_value_t = drive::SECONDS)]
    seconds: f64,
    /// Fail if the ratio is below this.
    #[arg(long)]
    at_least: Option<f64>,
}

pub(crate) async fn run(args: &Args) -> anyhow::Result<()> {
    std::fs::create_dir_all(&args.dir)?;
    let server = Server::builder(&args.leasehold_bin).inside(&args.dir);
    let server = server.flag("--watch-streams-max", args.watchers.max(1)).start();
    let (addr, time) = (server.addr(), Duration::from_secs_f64(args.seconds));
    let measure = async |&count: &usize| {
        let watchers = (0..count).map(|i| connect(addr, i)).collect();
        let figures = Service::of(&server).cycles(args.connections, time).await?;
        check_and_close(&server, watchers).map(|()| figures)
    };
    let runs = alternate(&[args.watchers, 0], args.rounds, measure).await?;
    let (with, without) = (&runs[0], &runs[1]);
    let ratio = ratio(with, without);
    println!("with     {}", Figures::middle(with));
    println!("without  {}", Figures::middle(without));
    println!("with {} watchers of other names: {ratio} of the cycles without", args.watchers);
    ensure!(args.at_least.is_none_or(|least| ratio.median >= least), "too slow with watchers");
    Ok(())
}

fn connect(addr: SocketAddr, i: usize) -> Watcher {
    let query = match i % 3 {
        0 => format!("resource=any{i}/lock"),
        1 => format!("prefix=any{i}/"),
        _ => format!("domain=any{i}"),
    };
    let mut watcher = Watcher::new(addr, &query, None);
    watcher.connect();
    watcher
}

/// Each watcher must get its own event next, and no gap.
fn check_and_close(server: &Server, watchers: Vec<Watcher>) -> anyhow::Result<()> {
    let mut client = server.client();
    for (i, mut watcher) in watchers.into_iter().enumerate() {
        let name = format!("any{i}/lock");
        let token = client.acquire(&ask(&name, "watched", 60_000)).token();
        let item = watcher.wait();
        ensure!(
            matches!(&item, WatchItem::Event(event) if event["token"] == token),
            "{name}: {item:?}"
        );
        client.let_go(&name, token);
    }
    eventually("the streams are closed", || client.metric("leasehold_watch_streams") == 0);
    Ok(())
}
