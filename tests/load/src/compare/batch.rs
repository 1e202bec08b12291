//! Compares `POST /v1/batch` with the peers' single operations, and with their own forms of a
//! batch: a transaction of etcd and a pipeline of Redis.

use anyhow::Context as _;

use super::CONNECTIONS;
use super::field::Field;
use crate::drive::{Writer, closed_loops, fresh};
use crate::figures::{Figures, ratio};
use crate::grpc::Transaction;
use crate::leasehold::Batch;
use crate::referee::Referee;
use crate::requirement::Ratios;
use crate::resp::Redis;
use crate::session::Target;

/// The most that etcd takes in one transaction.
const LOCKS: usize = 128;
const BATCHERS: usize = 8;

/// The target, whether it gets batches, and the name of the ratio to it.
const CONTENDERS: [(Target, bool, &str); 5] = [
    (Target::Leasehold, true, ""),
    (Target::EtcdGrpc, true, "batch-txn"),
    (Target::Redis, true, "batch-pipeline"),
    (Target::EtcdGrpc, false, "batch-etcd"),
    (Target::Redis, false, "batch-redis"),
];

pub(super) async fn ratios(field: &Field) -> anyhow::Result<Ratios> {
    let title = "batches: a cycle is one lock, a latency that of two requests";
    let contenders: Vec<_> = CONTENDERS.into_iter().filter(|one| field.has(one.0)).collect();
    let once = async |&(target, batched, _): &(Target, bool, &str)| match batched {
        true => batches(field, target).await.with_context(|| format!("driving {}", target.name())),
        false => field.cycles(target, CONNECTIONS).await,
    };
    let runs = field.alternate(title, &contenders, once).await?;
    for (&(target, batched, _), runs) in contenders.iter().zip(&runs) {
        let (connections, locks) = if batched { (BATCHERS, LOCKS) } else { (CONNECTIONS, 1) };
        let (name, figures) = (target.name(), Figures::middle(runs));
        println!("{name:<12} {figures}   {connections} connections, {locks} a request");
    }
    let peers = contenders.iter().zip(&runs).skip(1);
    Ok(peers.map(|(&(.., name), theirs)| (name.to_owned(), ratio(&runs[0], theirs))).collect())
}

async fn batches(field: &Field, target: Target) -> anyhow::Result<Figures> {
    let (run, addr) = (fresh(), field.addr(target));
    let mut batchers = Vec::new();
    for n in 0..BATCHERS {
        let names: Vec<_> = (0..LOCKS).map(|lock| format!("bench/{run}/{n}-{lock}")).collect();
        let client = match target {
            Target::Leasehold => Client::Leasehold(Batch::open(addr, names, n).await?),
            Target::Redis => Client::Redis(Redis::open(addr, &names, n).await?),
            _ => Client::Etcd(Transaction::open(addr, names).await?),
        };
        batchers
            .push(Batcher { client, referees: (0..LOCKS).map(|_| Referee::default()).collect() });
    }
    Ok(closed_loops(batchers, field.time).await?.times(LOCKS))
}

enum Client {
    Leasehold(Batch),
    Redis(Redis),
    Etcd(Transaction),
}

struct Batcher {
    client: Client,
    referees: Vec<Referee>,
}

impl Writer for Batcher {
    async fn write(&mut self) -> anyhow::Result<()> {
        let check = |tokens: &[u64]| {
            self.referees
                .iter()
                .zip(tokens)
                .try_for_each(|(referee, &token)| referee.granted(token))
        };
        match &mut self.client {
            Client::Leasehold(client) => {
                check(client.lock().await?)?;
                client.unlock().await
            }
            Client::Redis(client) => {
                check(client.lock().await?)?;
                client.unlock().await
            }
            Client::Etcd(client) => {
                let token = client.lock().await?;
                check(&[token; LOCKS])?;
                client.unlock(token).await
            }
        }
    }
}
