//! Compares the resident memory of a new node and a new etcd that hold the same locks.

use std::time::Duration;

use futures_util::stream::{self, StreamExt as _};
use leasehold_client::Client;
use leasehold_harness::Server;

use super::{Args, WORKERS};
use crate::etcd::{self, Etcd, TRANSACTION_MAX};
use crate::figures::{Spread, alternate};
use crate::million::{name, resident_mib};
use crate::peers::Peer;
use crate::requirement::Ratio;
use crate::shipped;
use crate::style::Recipe;

/// Enough to outweigh an empty process, and taken within seconds.
const LOCKS: u64 = 100_000;
/// The locks are spread over this many client ids.
const HOLDERS: u64 = 1_000;
/// Longer than a run, so that no lock needs a renewal.
const TTL: Duration = Duration::from_secs(3_600);
/// Both write some of their data late, Leasehold by up to 5 s, and that takes memory too.
const LATE_WRITES: Duration = Duration::from_secs(6);

#[derive(Debug, Clone, Copy)]
enum Contender {
    Leasehold,
    Etcd { locks_a_lease: usize },
}

const CONTENDERS: [(Contender, &str); 3] = [
    (Contender::Leasehold, "leasehold, a lease for each lock"),
    (Contender::Etcd { locks_a_lease: TRANSACTION_MAX }, "etcd, shared leases"),
    (Contender::Etcd { locks_a_lease: 1 }, "etcd, a lease for each lock"),
];

pub(super) async fn ratios(args: &Args) -> anyhow::Result<Vec<Ratio>> {
    println!("\nresident MiB with {LOCKS} locks");
    let once = async |&(contender, _): &(Contender, &str)| {
        let mib = match contender {
            Contender::Leasehold => of_leasehold(args).await?,
            Contender::Etcd { locks_a_lease } => of_etcd(args, locks_a_lease).await?,
        };
        anyhow::Ok(mib as f64)
    };
    let runs = alternate(&CONTENDERS, args.rounds, once).await?;
    for ((_, title), mib) in CONTENDERS.iter().zip(&runs) {
        println!("{title:<33} {:.0}", Spread::of(mib.iter().copied()));
    }
    Ok(vec![
        Ratio::of_costs("memory", &runs[0], &runs[1]),
        Ratio::of_costs("memory-own-leases", &runs[0], &runs[2]),
    ])
}

/// The Rust client gives each acquire a request id, which the node keeps with the lock.
async fn of_leasehold(args: &Args) -> anyhow::Result<u64> {
    let node = Server::builder(&args.leasehold_bin).inside(&args.dir).start();
    let client = shipped::connect(&[node.addr()], true)?;
    run_all((0..LOCKS).map(|nth| hold_in_leasehold(&client, nth)), WORKERS).await?;
    tokio::time::sleep(LATE_WRITES).await;
    resident_mib(node.pid())
}

async fn hold_in_leasehold(client: &Client, nth: u64) -> anyhow::Result<()> {
    let holder = client.with_client_id(&format!("m{}", nth % HOLDERS));
    let _grant = holder.acquire(name(nth)).ttl(TTL).grant().await?;
    Ok(())
}

/// etcd gets its smallest locks: empty keys, with one lease for all of a transaction.
async fn of_etcd(args: &Args, locks_a_lease: usize) -> anyhow::Result<u64> {
    let member = Peer::etcd(&args.etcd_bin, &args.dir, 1)?.remove(0);
    let client = etcd::connect(member.addr).await?;
    let names: Vec<_> = (0..LOCKS).map(name).collect();
    let holds = names.chunks(locks_a_lease).map(|names| hold_in_etcd(client.clone(), names));
    run_all(holds, WORKERS.div_ceil(locks_a_lease)).await?;
    tokio::time::sleep(LATE_WRITES).await;
    resident_mib(member.pid())
}

async fn hold_in_etcd(client: etcd_client::Client, names: &[String]) -> anyhow::Result<()> {
    let mut holder = Etcd::open(client, names.to_vec(), Recipe::Transaction).await?;
    holder.lock().await?;
    Ok(())
}

async fn run_all<F>(calls: impl Iterator<Item = F>, at_once: usize) -> anyhow::Result<()>
where
    F: Future<Output = anyhow::Result<()>>,
{
    let mut outcomes = stream::iter(calls).buffer_unordered(at_once);
    while let Some(outcome) = outcomes.next().await {
        outcome?;
    }
    Ok(())
}
