//! Locks in Leasehold and the constant servers, as a program with hyper and serde takes them.

use std::net::SocketAddr;

use anyhow::ensure;
use serde::{Deserialize, Serialize};

use crate::connection::Connection;

/// Longer than any run, so that no lease or wait ends in the middle of one.
const TTL_MS: u64 = 60_000;

#[derive(Serialize)]
struct Acquire<'a> {
    resource: &'a str,
    client_id: &'a str,
    ttl_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    wait_ms: Option<u64>,
}

#[derive(Serialize)]
struct Release<'a> {
    resource: &'a str,
    token: u64,
}

#[derive(Serialize)]
#[serde(tag = "op", rename_all = "lowercase")]
enum Operation<'a> {
    Acquire(Acquire<'a>),
    Release(Release<'a>),
}

#[derive(Serialize)]
struct Batch<'a> {
    operations: Vec<Operation<'a>>,
}

#[derive(Deserialize)]
struct Results<T> {
    results: Vec<T>,
}

#[derive(Deserialize)]
struct Granted {
    grant: Grant,
}

#[derive(Deserialize)]
struct Grant {
    token: u64,
}

/// In a batch it is wrapped in a field of the same name.
#[derive(Deserialize)]
struct Released<T = bool> {
    released: T,
}

/// Takes several locks in one batch.
#[derive(Debug)]
pub(crate) struct Leasehold {
    connection: Connection,
    client_id: String,
    names: Vec<String>,
}

impl Leasehold {
    pub(crate) async fn open(
        addr: SocketAddr,
        names: Vec<String>,
        client: usize,
    ) -> anyhow::Result<Self> {
        Ok(Self::over(Connection::open(addr).await?, names, client))
    }

    pub(crate) fn over(connection: Connection, names: Vec<String>, client: usize) -> Self {
        Self { connection, client_id: format!("w{client}"), names }
    }

    pub(crate) async fn lock(&mut self) -> anyhow::Result<Vec<u64>> {
        let client_id = &self.client_id;
        let ask = |resource, wait_ms| Acquire { resource, client_id, ttl_ms: TTL_MS, wait_ms };
        if let [name] = &self.names[..] {
            // A free lock is granted at once, so both workloads send the same request.
            let ask = ask(name, Some(TTL_MS));
            let grant: Grant = self.connection.call("/v1/acquire-lock", &ask).await?;
            return Ok(vec![grant.token]);
        }
        let asks = self.names.iter().map(|name| Operation::Acquire(ask(name, None)));
        let batch = Batch { operations: asks.collect() };
        let answer: Results<Granted> = self.connection.call("/v1/batch", &batch).await?;
        Ok(answer.results.iter().map(|one| one.grant.token).collect())
    }

    pub(crate) async fn unlock(&mut self, tokens: &[u64]) -> anyhow::Result<()> {
        let asks = self.names.iter().zip(tokens);
        let asks = asks.map(|(resource, &token)| Release { resource, token });
        let released = if let ([resource], &[token]) = (&self.names[..], tokens) {
            let ask = Release { resource, token };
            self.connection.call::<Released>("/v1/release-lock", &ask).await?.released
        } else {
            let batch = Batch { operations: asks.map(Operation::Release).collect() };
            let answer: Results<Released<Released>> =
                self.connection.call("/v1/batch", &batch).await?;
            answer.results.iter().all(|one| one.released.released)
        };
        ensure!(released, "a lock was lost before its release");
        Ok(())
    }
}
