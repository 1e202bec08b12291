//! Compares the time from the loss of the leader to the next lock, in new clusters of three.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use leasehold_harness::{Nodes, process};
use tokio::task::JoinSet;

use super::Args;
use crate::drive::Service;
use crate::etcd;
use crate::figures::{Spread, alternate};
use crate::peers::Peer;
use crate::requirement::Ratio;
use crate::session::{Link, Session, Target};
use crate::style::Recipe;

/// A new client tries this often, so that no service is judged by the time-outs of its client.
const TRY_EVERY: Duration = Duration::from_millis(20);
/// Far more than any failover takes.
const TRIES_MAX: usize = 1_000;
/// The load before the fault.
const WARM_UP: Duration = Duration::from_secs(1);

/// What happens to the leader.
#[derive(Debug, Clone, Copy)]
enum Fault {
    /// Its connections close, which tells the others at once.
    Kill,
    /// It falls silent, as when its machine dies.
    Freeze,
}

pub(super) async fn ratios(args: &Args) -> anyhow::Result<Vec<Ratio>> {
    let mut ratios =
        after(args, Fault::Kill, &[Target::Leasehold, Target::Etcd, Target::Zookeeper]).await?;
    // ZooKeeper has no default for how long it bears silence, so it would only show our setting.
    ratios.extend(after(args, Fault::Freeze, &[Target::Leasehold, Target::Etcd]).await?);
    Ok(ratios)
}

async fn after(args: &Args, fault: Fault, targets: &[Target]) -> anyhow::Result<Vec<Ratio>> {
    let (name, signal) = match fault {
        Fault::Kill => ("failover", "SIGKILL"),
        Fault::Freeze => ("frozen", "SIGSTOP"),
    };
    println!("\nseconds from a {signal} of the leader to the next lock");
    let runs = alternate(targets, args.rounds, async |&it| once(args, it, fault).await).await?;
    for (target, seconds) in targets.iter().zip(&runs) {
        println!("{:<10} {}", target.name(), Spread::of(seconds.iter().copied()));
    }
    let times_sooner = |(peer, theirs): (&Target, &Vec<f64>)| {
        Ratio::of_costs(format!("{name}-{}", peer.name()), &runs[0], theirs)
    };
    Ok(targets.iter().zip(&runs).skip(1).map(times_sooner).collect())
}

async fn once(args: &Args, target: Target, fault: Fault) -> anyhow::Result<f64> {
    if target == Target::Leasehold {
        let mut cluster = Nodes::of(&args.leasehold_bin).all_inside(&args.dir).start(3);
        let leader = cluster.leader();
        let others = cluster.others(leader).iter().map(|id| cluster.node(*id).addr()).collect();
        let inflict = || match fault {
            Fault::Kill => cluster.kill9(leader),
            Fault::Freeze => cluster.node(leader).freeze(),
        };
        return measure(target, others, inflict).await;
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
    let pid = members.iter().find(|it| it.addr == leader).context("none leads")?.pid();
    let inflict = || match fault {
        Fault::Kill => members.retain(|member| member.addr != leader),
        Fault::Freeze => process::freeze(pid),
    };
    measure(target, addrs, inflict).await
}

async fn measure(
    target: Target,
    others: Vec<SocketAddr>,
    inflict: impl FnOnce(),
) -> anyhow::Result<f64> {
    let service = Service::new(target, others.clone(), Vec::new());
    service.cycles(2, WARM_UP).await?;
    let recipe = if target == Target::Etcd { Recipe::Transaction } else { service.style.recipe };
    let lost = Instant::now();
    inflict();
    let mut tries = JoinSet::new();
    for (nth, addr) in others.into_iter().cycle().take(TRIES_MAX).enumerate() {
        tries.spawn(async move {
            let names = vec![format!("failover/{nth}")];
            let link = Link::open(target, &[addr], 0).await?;
            Session::open(link, recipe, names, nth, false).await?.lock().await?;
            anyhow::Ok(lost.elapsed())
        });
        tokio::time::sleep(TRY_EVERY).await;
        let mut ended = std::iter::from_fn(|| tries.try_join_next());
        if let Some(took) = ended.find_map(|it| it.ok()?.ok()) {
            return Ok(took.as_secs_f64());
        }
    }
    bail!("{} granted no lock after the fault", target.name())
}
