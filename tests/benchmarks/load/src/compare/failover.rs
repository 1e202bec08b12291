//! Compares the time from a SIGKILL of the leader to the next lock, in new clusters of three.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use leasehold_harness::Nodes;
use tokio::task::JoinSet;

use super::Args;
use crate::drive::Service;
use crate::etcd;
use crate::figures::{Spread, alternate};
use crate::peers::Peer;
use crate::requirement::Ratio;
use crate::session::{Session, Target};

const TARGETS: [Target; 3] = [Target::Leasehold, Target::Etcd, Target::Zookeeper];
/// A new client tries this often, so that no service is judged by the time-outs of its client.
const TRY_EVERY: Duration = Duration::from_millis(20);
/// Far more than any failover takes.
const TRIES_MAX: usize = 1_000;
/// The load before the kill.
const WARM_UP: Duration = Duration::from_secs(1);

pub(super) async fn ratios(args: &Args) -> anyhow::Result<Vec<Ratio>> {
    println!("\nseconds from kill -9 of the leader to the next lock");
    let runs = alternate(&TARGETS, args.rounds, async |&target| once(args, target).await).await?;
    for (target, seconds) in TARGETS.iter().zip(&runs) {
        println!("{:<10} {}", target.name(), Spread::of(seconds.iter().copied()));
    }
    let times_sooner = |(peer, theirs): (&Target, &Vec<f64>)| {
        let pairs = theirs.iter().zip(&runs[0]).map(|(theirs, ours)| theirs / ours);
        Ratio::new(format!("failover-{}", peer.name()), Spread::of(pairs))
    };
    Ok(TARGETS.iter().zip(&runs).skip(1).map(times_sooner).collect())
}

async fn once(args: &Args, target: Target) -> anyhow::Result<f64> {
    if target == Target::Leasehold {
        let mut cluster = Nodes::of(&args.leasehold_bin).all_inside(&args.dir).start(3);
        let leader = cluster.leader();
        let others = cluster.others(leader).iter().map(|id| cluster.node(*id).addr()).collect();
        return measure(target, others, || cluster.kill9(leader)).await;
    }
    let mut members = match target {
        Target::Etcd => Peer::etcd(&args.etcd_bin, &args.dir, 3)?,
        _ => Peer::zookeeper_ensemble(&args.zookeeper_jar, &args.dir, 3)?,
    };
    let mut addrs: Vec<_> = members.iter().map(|member| member.addr).collect();
    let leader = match target {
        Target::Etcd => etcd::leader(&addrs).await?,
        _ => members.iter().find(|it| it.zookeeper_mode() == "leader").context("none leads")?.addr,
    };
    addrs.retain(|addr| *addr != leader);
    measure(target, addrs, || members.retain(|member| member.addr != leader)).await
}

async fn measure(
    target: Target,
    others: Vec<SocketAddr>,
    kill: impl FnOnce(),
) -> anyhow::Result<f64> {
    Service { target, addrs: others.clone(), pids: Vec::new() }.cycles(2, WARM_UP).await?;
    let killed = Instant::now();
    kill();
    let mut tries = JoinSet::new();
    for (nth, addr) in others.into_iter().cycle().take(TRIES_MAX).enumerate() {
        tries.spawn(async move {
            let names = vec![format!("failover/{nth}")];
            Session::open(target, addr, names, nth, false).await?.lock().await?;
            anyhow::Ok(killed.elapsed())
        });
        tokio::time::sleep(TRY_EVERY).await;
        let mut ended = std::iter::from_fn(|| tries.try_join_next());
        if let Some(took) = ended.find_map(|it| it.ok()?.ok()) {
            return Ok(took.as_secs_f64());
        }
    }
    bail!("{} granted no lock after the kill", target.name())
}
