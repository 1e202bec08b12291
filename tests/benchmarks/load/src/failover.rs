//! Measures the time from a SIGKILL of the leader to the Rust client's next grant. A polling client
//! shows how much of that is the election.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use leasehold_client::Client;
use leasehold_harness::{Cluster, Nodes, Relays, Roaming, Watcher, ask};

use crate::figures::Spread;

/// The time between two faults, in which a restarted node opens its idle connections.
const CALM: Duration = Duration::from_secs(1);
const NODES: u64 = 3;
/// Far above what is measured, so that a hang ends as an error.
const BUDGET: Duration = Duration::from_secs(60);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// A build of the server.
    #[arg(long)]
    leasehold_bin: PathBuf,
    /// All data goes below this directory.
    #[arg(long, default_value = "target/load")]
    dir: PathBuf,
    /// How often the leader is killed.
    #[arg(long, default_value_t = 20)]
    kills: usize,
    /// The delay between the nodes.
    #[arg(long, default_value_t = 0)]
    round_trip_ms: u64,
    #[arg(long, default_value = "lan", value_parser = ["lan", "wan"])]
    raft_profile: String,
    /// Freeze the leader instead, so that it falls silent as a dead machine does.
    #[arg(long)]
    freeze: bool,
    /// Fail unless the median is within this many seconds.
    #[arg(long)]
    at_most: Option<f64>,
}

pub(crate) async fn run(args: &Args) -> anyhow::Result<()> {
    ensure!(args.kills > 0, "without a kill there is nothing to measure");
    std::fs::create_dir_all(&args.dir)?;
    let relays = Relays::start(NODES, Duration::from_millis(args.round_trip_ms));
    let mut nodes = Nodes::of(&args.leasehold_bin).all_inside(&args.dir);
    if args.round_trip_ms > 0 {
        nodes = nodes.behind(&relays);
    }
    let mut cluster = nodes.flag("--raft-profile", &args.raft_profile).start(NODES);
    let mut gaps = Vec::new();
    for kill in 1..=args.kills {
        let leader = cluster.leader();
        let gap = fail_over(&mut cluster, leader, kill, args.freeze).await?;
        if args.freeze {
            cluster.kill9(leader);
        }
        let (client, service) = (gap.client.as_millis(), gap.service.as_millis());
        println!("kill {kill:>2}, of node {leader}: {client:>5} ms, the service {service:>5} ms");
        gaps.push(gap);
        cluster.restart(leader);
        // A watch opens only after the node has caught up.
        Watcher::new(cluster.node(leader).addr(), "", None).connect();
    }
    report(&gaps, args.at_most)
}

/// From the kill until a lock was granted.
struct Gap {
    /// For the Rust client.
    client: Duration,
    /// For the polling client.
    service: Duration,
}

/// Kills the leader, and takes the next lock.
async fn fail_over(
    cluster: &mut Cluster,
    leader: u64,
    kill: usize,
    freezes: bool,
) -> anyhow::Result<Gap> {
    let others = cluster.up().into_iter().filter(|id| *id != leader);
    let others: Vec<_> = others.map(|id| cluster.node(id).addr()).collect();
    // The worst case: the client is connected to the node that dies.
    let all = std::iter::once(cluster.node(leader).addr()).chain(others.iter().copied());
    let urls = all.map(|addr| format!("http://{addr}"));
    let client = Client::builder().servers(urls).client_id("failover").budget(BUDGET).build()?;
    client.acquire(format!("failover/{kill}/before")).grant().await?;
    tokio::time::sleep(CALM).await;
    let begun = Instant::now();
    if freezes {
        cluster.node(leader).freeze();
    } else {
        cluster.kill9(leader);
    }
    let asking = std::thread::spawn(move || {
        let body = ask(&format!("failover/{kill}/beside"), "asks", 10_000);
        let answer = Roaming::new(others).post("/v1/acquire-lock", &body, BUDGET)?;
        (answer.status == 200).then_some(answer.received)
    });
    client.acquire(format!("failover/{kill}/after")).grant().await?;
    let client = begun.elapsed();
    let served = asking.join().ok().flatten().context("who asks all the time got no lock")?;
    Ok(Gap { client, service: served - begun })
}

fn report(gaps: &[Gap], at_most: Option<f64>) -> anyhow::Result<()> {
    let seconds =
        |pick: fn(&Gap) -> Duration| Spread::of(gaps.iter().map(|gap| pick(gap).as_secs_f64()));
    let (client, service) = (seconds(|gap| gap.client), seconds(|gap| gap.service));
    println!(
        "median of {} kills: {client} s until the next lock; the service alone {service} s",
        gaps.len(),
    );
    ensure!(at_most.is_none_or(|most| client.median <= most), "it takes longer than is allowed");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_median_of_the_client_is_judged_and_not_the_longest() {
        let gaps = |ms: &[u64]| -> Vec<Gap> {
            let gap =
                |ms: &u64| Gap { client: Duration::from_millis(*ms), service: Duration::ZERO };
            ms.iter().map(gap).collect()
        };
        assert!(report(&gaps(&[800, 1_600, 9_000]), Some(2.0)).is_ok());
        assert!(report(&gaps(&[800, 2_100, 2_100]), Some(2.0)).is_err());
        assert!(report(&gaps(&[9_000]), None).is_ok());
    }
}
