//! Locks in Leasehold, as an application with the shipped Rust client takes them.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use leasehold_client::{Client, Guard};

/// Longer than any wait in a run, and short enough for one request.
const WAIT: Duration = Duration::from_secs(20);

/// A client of all these nodes. Every other setting is the default.
pub(crate) fn connect(nodes: &[SocketAddr], combines: bool) -> anyhow::Result<Client> {
    let urls = nodes.iter().map(|addr| format!("http://{addr}"));
    Ok(Client::builder().servers(urls).combine(combines).build()?)
}

/// Takes one of its names at a time, drawn at random.
#[derive(Debug)]
pub(crate) struct Shipped {
    client: Client,
    names: Vec<String>,
    guard: Option<Guard>,
}

impl Shipped {
    pub(crate) fn new(client: Client, names: Vec<String>) -> Self {
        Self { client, names, guard: None }
    }

    pub(crate) async fn lock(&mut self) -> anyhow::Result<u64> {
        let name = self.names[fastrand::usize(..self.names.len())].clone();
        let guard = self.client.acquire(name).wait(WAIT).await?;
        let token = guard.token();
        self.guard = Some(guard);
        Ok(token)
    }

    pub(crate) async fn unlock(&mut self) -> anyhow::Result<()> {
        let guard = self.guard.take().context("no lock is held")?;
        let answer = guard.release().await?;
        ensure!(answer.released, "a lock was lost before its release");
        Ok(())
    }
}
