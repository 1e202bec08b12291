//! Compares three nodes with three etcd members behind the same delay, with clients at the leader.

use std::time::Duration;

use leasehold_harness::{Nodes, Relays};

use super::Args;
use crate::drive::{Load, Service};
use crate::etcd;
use crate::figures::{Figures, alternate};
use crate::peers::Peer;
use crate::requirement::Ratio;
use crate::session::Target;
use crate::style::Style;
use crate::trial;

const NODES: u64 = 3;
const WORKERS: [usize; 2] = [16, 64];
const TARGETS: [Target; 4] = [Target::Client, Target::Uncombined, Target::Etcd, Target::Leasehold];
/// Beyond this round trip, a node asks for `--raft-profile wan`.
const LAN_MAX_MS: u64 = 50;

pub(super) async fn ratios(args: &Args, ms: u64, time: Duration) -> anyhow::Result<Vec<Ratio>> {
    let profile = if ms > LAN_MAX_MS { "wan" } else { "lan" };
    let our_relays = Relays::start(NODES, Duration::from_millis(ms));
    let their_relays = Relays::start(NODES, Duration::from_millis(ms));
    let nodes = Nodes::of(&args.leasehold_bin).all_inside(&args.dir).behind(&our_relays);
    let ours = nodes.flag("--raft-profile", profile).start(NODES);
    let theirs = Peer::etcd_at(&args.etcd_bin, &args.dir, &their_relays.addresses())?;
    let their_addrs: Vec<_> = theirs.iter().map(|member| member.addr).collect();

    let at_leader = async |target: Target| {
        let leader = match target.server() {
            Target::Leasehold => ours.node(ours.leader()).addr(),
            _ => etcd::leader(&their_addrs).await?,
        };
        anyhow::Ok(Service::new(target, vec![leader], Vec::new()).yielding(!args.no_yield))
    };
    let mut ratios = Vec::new();
    for workers in WORKERS {
        println!("\nacquire + release, round trip {ms} ms, profile {profile}, {workers} workers");
        let load = Load::Cycles { workers };
        let mut contenders = Vec::new();
        for target in TARGETS {
            let best = trial::fastest(at_leader(target).await?, load, time).await?;
            contenders.push((target, best.style));
        }
        let once = async |&(target, style): &(Target, Style)| {
            let service = Service { style, ..at_leader(target).await? };
            let mut run = service.measure(load, time).await?;
            // A count would rise in steps, because distant workers finish their cycles together.
            run.per_second = workers as f64 / run.mean.as_secs_f64();
            anyhow::Ok(run)
        };
        let runs = alternate(&contenders, args.rounds, once).await?;
        for ((target, style), runs) in contenders.iter().zip(&runs) {
            println!("{:<10} {}   {style}", target.name(), Figures::middle(runs));
        }
        ratios.extend([
            Ratio::of_rates(format!("{ms}ms@{workers}"), &runs[0], &runs[2]),
            Ratio::of_rates(format!("{ms}ms-uncombined@{workers}"), &runs[0], &runs[1]),
            Ratio::of_rates(format!("{ms}ms-http@{workers}"), &runs[0], &runs[3]),
        ]);
    }
    Ok(ratios)
}
