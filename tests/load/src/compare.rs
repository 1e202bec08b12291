//! Compares one node with etcd and the constant server in one run.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use leasehold_harness::Server;

use crate::figures::{Figures, alternate, ratio};
use crate::peers::Peer;
use crate::session::Target;
use crate::{Compare, drive, requirement};

type Measured = BTreeMap<Target, Vec<Figures>>;

/// The number of waiters on the hot lock.
const WAITERS: usize = 64;

pub(crate) async fn run(args: &Compare) -> anyhow::Result<()> {
    std::fs::create_dir_all(&args.dir)?;
    let leasehold = Server::builder(&args.leasehold_bin).inside(&args.dir).start();
    let etcd = Peer::etcd(&args.etcd_bin, &args.dir, 1)?;
    let constant = Peer::constant()?;
    let targets = [
        (Target::Leasehold, leasehold.addr()),
        (Target::Etcd, etcd[0].addr),
        (Target::EtcdGrpc, etcd[0].addr),
        (Target::Constant, constant.addr),
    ];
    let time = Duration::from_secs_f64(args.seconds);
    let mut ratios = Vec::new();

    for &connections in &args.connections {
        let cycles =
            async |&(target, addr): &_| drive::cycles(target, &[addr], connections, time).await;
        let measured = by_target(&targets, alternate(&targets, args.rounds, cycles).await?);
        println!(
            "\nacquire + release, {connections} connections, median of {} rounds",
            args.rounds
        );
        show(&measured);
        ratios.push((format!("etcd@{connections}"), against_etcd(&measured)));
        ratios.push((format!("constant@{connections}"), against(&measured, Target::Constant)));
    }

    let hot = async |&(target, addr): &_| drive::hot(target, &[addr], WAITERS, time).await;
    let measured = by_target(&targets, alternate(&targets[..3], args.rounds, hot).await?);
    println!(
        "\none hot lock, {WAITERS} waiters, handovers as cycles, median of {} rounds",
        args.rounds
    );
    show(&measured);
    ratios.push(("hot".to_owned(), against_etcd(&measured)));

    println!("\nratios (etcd: by the faster of its two protocols)");
    for (what, ratio) in &ratios {
        println!("{what:<14} {ratio:>6.2}");
    }
    requirement::judge(&args.require, &ratios)
}

fn by_target(targets: &[(Target, SocketAddr)], runs: Vec<Vec<Figures>>) -> Measured {
    targets.iter().map(|(target, _)| *target).zip(runs).collect()
}

fn show(measured: &Measured) {
    for (target, runs) in measured {
        println!("{:<12} {}", target.name(), Figures::middle(runs));
    }
}

fn against(measured: &Measured, target: Target) -> f64 {
    ratio(&measured[&Target::Leasehold], &measured[&target])
}

/// The ratio to the faster of etcd's two protocols.
fn against_etcd(measured: &Measured) -> f64 {
    against(measured, Target::Etcd).min(against(measured, Target::EtcdGrpc))
}
