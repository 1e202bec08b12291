//! Compares the resident memory of a new node and a new etcd that hold the same locks.

use std::time::Duration;

use leasehold_harness::Server;

use super::Args;
use crate::etcd::{self, Etcd, TRANSACTION_MAX};
use crate::figures::{Spread, alternate};
use crate::million::{fill, name, resident_mib};
use crate::peers::Peer;
use crate::requirement::Ratio;
use crate::session::Target;
use crate::style::Recipe;

/// Enough to outweigh an empty process, and taken within seconds.
const LOCKS: u64 = 100_000;
/// Both write some of their data late, Leasehold by up to 5 s, and that takes memory too.
const LATE_WRITES: Duration = Duration::from_secs(6);
const TARGETS: [Target; 2] = [Target::Leasehold, Target::Etcd];

pub(super) async fn ratio(args: &Args) -> anyhow::Result<Ratio> {
    println!("\nresident MiB with {LOCKS} locks");
    let once = async |&target: &Target| {
        let mib = match target {
            Target::Leasehold => of_leasehold(args)?,
            _ => of_etcd(args).await?,
        };
        anyhow::Ok(mib as f64)
    };
    let runs = alternate(&TARGETS, args.rounds, once).await?;
    for (target, mib) in TARGETS.iter().zip(&runs) {
        println!("{:<10} {:.0}", target.name(), Spread::of(mib.iter().copied()));
    }
    Ok(Ratio::of_costs("memory", &runs[0], &runs[1]))
}

fn of_leasehold(args: &Args) -> anyhow::Result<u64> {
    let node = Server::builder(&args.leasehold_bin).inside(&args.dir).start();
    fill(node.addr(), LOCKS);
    std::thread::sleep(LATE_WRITES);
    resident_mib(node.pid())
}

/// etcd gets its smallest locks: empty keys, with one lease for all of a transaction.
async fn of_etcd(args: &Args) -> anyhow::Result<u64> {
    let member = Peer::etcd(&args.etcd_bin, &args.dir, 1)?.remove(0);
    let client = etcd::connect(member.addr).await?;
    let names: Vec<_> = (0..LOCKS).map(name).collect();
    for names in names.chunks(TRANSACTION_MAX) {
        let mut holder = Etcd::open(client.clone(), names.to_vec(), Recipe::Transaction).await?;
        holder.lock().await?;
    }
    tokio::time::sleep(LATE_WRITES).await;
    resident_mib(member.pid())
}
