//! Compares `POST /v1/batch` with the peers' single operations, and with their own forms of a batch.

use super::WORKERS;
use super::field::Field;
use crate::drive::Load;
use crate::etcd::TRANSACTION_MAX;
use crate::requirement::Ratio;
use crate::session::Target;

const BATCHED: Load = Load::Batches { workers: 8, locks: TRANSACTION_MAX };
const SINGLE: Load = Load::Cycles { workers: WORKERS };

pub(super) async fn ratios(field: &Field) -> anyhow::Result<Vec<Ratio>> {
    let title = "batches: a cycle is one lock, a latency that of two requests";
    let peers = [
        ("batch-txn".to_owned(), Target::Etcd, BATCHED),
        ("batch-pipeline".to_owned(), Target::Redis, BATCHED),
        ("batch-etcd".to_owned(), Target::Etcd, SINGLE),
        ("batch-redis".to_owned(), Target::Redis, SINGLE),
    ];
    field.compare(title, Target::Leasehold, BATCHED, &peers).await
}
