//! Clients for Leasehold and the constant server.

use std::io::Write as _;
use std::net::SocketAddr;

use anyhow::ensure;
use serde_json::json;

use crate::connection::{Connection, cut};

/// Longer than any run, so that no lease ends in the middle of one.
const TTL_MS: u64 = 60_000;

#[derive(Debug)]
pub(crate) struct Leasehold {
    connection: Connection,
    acquire: Vec<u8>,
    release: Vec<u8>,
    release_prefix: usize,
}

impl Leasehold {
    pub(crate) async fn open(addr: SocketAddr, name: &str, client: usize) -> anyhow::Result<Self> {
        // A free lock is granted at once, so both workloads send the same request.
        let acquire = format!(
            r#"{{"resource":"{name}","client_id":"w{client}","ttl_ms":{TTL_MS},"wait_ms":60000}}"#
        );
        let release = format!(r#"{{"resource":"{name}","token":"#).into_bytes();
        Ok(Self {
            connection: Connection::open(addr).await?,
            acquire: acquire.into_bytes(),
            release_prefix: release.len(),
            release,
        })
    }

    pub(crate) async fn lock(&mut self) -> anyhow::Result<u64> {
        let grant = self.connection.post("/v1/acquire-lock", &self.acquire).await?;
        let token = cut(grant, r#""token":"#, b",}")?;
        self.release.truncate(self.release_prefix);
        self.release.extend_from_slice(token);
        self.release.write_all(b"}")?;
        Ok(std::str::from_utf8(token)?.parse()?)
    }

    pub(crate) async fn unlock(&mut self) -> anyhow::Result<()> {
        self.connection.post("/v1/release-lock", &self.release).await?;
        Ok(())
    }
}

/// Takes many locks in one request.
#[derive(Debug)]
pub(crate) struct Batch {
    connection: Connection,
    names: Vec<String>,
    acquire: Vec<u8>,
    tokens: Vec<u64>,
}

impl Batch {
    pub(crate) async fn open(
        addr: SocketAddr,
        names: Vec<String>,
        client: usize,
    ) -> anyhow::Result<Self> {
        let id = format!("w{client}");
        let one =
            |name| json!({"op": "acquire", "resource": name, "client_id": id, "ttl_ms": TTL_MS});
        let operations: Vec<_> = names.iter().map(one).collect();
        let acquire = serde_json::to_vec(&json!({"operations": operations}))?;
        Ok(Self { connection: Connection::open(addr).await?, names, acquire, tokens: Vec::new() })
    }

    /// Returns the token of each lock.
    pub(crate) async fn lock(&mut self) -> anyhow::Result<&[u64]> {
        let answer = std::str::from_utf8(self.connection.post("/v1/batch", &self.acquire).await?)?;
        self.tokens.clear();
        for grant in answer.split(r#""status":200,"grant":"#).skip(1) {
            let token = cut(grant.as_bytes(), r#""token":"#, b",}")?;
            self.tokens.push(std::str::from_utf8(token)?.parse()?);
        }
        ensure!(self.tokens.len() == self.names.len(), "not all were granted: {answer}");
        Ok(&self.tokens)
    }

    pub(crate) async fn unlock(&mut self) -> anyhow::Result<()> {
        let mut body = Vec::with_capacity(self.acquire.len());
        let mut before = r#"{"operations":["#;
        for (name, token) in self.names.iter().zip(&self.tokens) {
            write!(body, r#"{before}{{"op":"release","resource":"{name}","token":{token}}}"#)?;
            before = ",";
        }
        body.extend_from_slice(b"]}");
        let answer = std::str::from_utf8(self.connection.post("/v1/batch", &body).await?)?;
        let released = answer.matches(r#""released":true"#).count();
        ensure!(released == self.names.len(), "not all were released: {answer}");
        Ok(())
    }
}
