//! Compares `POST /v1/batch` with the peers' single operations, and with their own forms of a
//! batch: a transaction of etcd and a pipeline of Redis.

use super::CONNECTIONS;
use super::field::Field;
use crate::figures::Figures;
use crate::requirement::Ratio;
use crate::session::Target;

/// Connections, and locks a request. etcd takes at most 128 in one transaction.
const BATCHED: (usize, usize) = (8, 128);
const SINGLE: (usize, usize) = (CONNECTIONS, 1);

/// The target, its load, and the name of the ratio to it.
const CONTENDERS: [(Target, (usize, usize), &str); 5] = [
    (Target::Leasehold, BATCHED, ""),
    (Target::Etcd, BATCHED, "batch-txn"),
    (Target::Redis, BATCHED, "batch-pipeline"),
    (Target::Etcd, SINGLE, "batch-etcd"),
    (Target::Redis, SINGLE, "batch-redis"),
];

pub(super) async fn ratios(field: &Field) -> anyhow::Result<Vec<Ratio>> {
    let title = "batches: a cycle is one lock, a latency that of two requests";
    let contenders: Vec<_> = CONTENDERS.into_iter().filter(|one| field.has(one.0)).collect();
    let once = async |&(target, (connections, locks), _): &(Target, _, &str)| {
        field.service(target).batches(connections, locks, field.time).await
    };
    let runs = field.alternate(title, &contenders, once).await?;
    for (&(target, (connections, locks), _), runs) in contenders.iter().zip(&runs) {
        let (name, figures) = (target.name(), Figures::middle(runs));
        println!("{name:<10} {figures}   {connections} connections, {locks} a request");
    }
    let peers = contenders.iter().zip(&runs).skip(1);
    Ok(peers.map(|(&(.., name), theirs)| Ratio::of_rates(name, &runs[0], theirs)).collect())
}
