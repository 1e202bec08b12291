//! etcd's lock service, transactions and keep-alives, by the `etcd-client` crate.

use std::net::SocketAddr;

use anyhow::{Context as _, ensure};
use etcd_client::{
    Client, Compare, CompareOp, LeaseKeepAliveStream, LeaseKeeper, LockOptions, PutOptions,
    ResponseHeader, Txn, TxnOp,
};

/// Longer than a whole comparison, so no keep-alive is needed.
pub(crate) const TTL_S: i64 = 3_600;

pub(crate) async fn connect(addr: SocketAddr) -> anyhow::Result<Client> {
    Ok(Client::connect([addr.to_string()], None).await?)
}

/// Finds the member that reports itself as leader.
pub(crate) async fn leader(members: &[SocketAddr]) -> anyhow::Result<SocketAddr> {
    for &addr in members {
        let status = connect(addr).await?.status().await?;
        if status.header().is_some_and(|header| header.member_id() == status.leader()) {
            return Ok(addr);
        }
    }
    anyhow::bail!("no member of etcd leads")
}

/// The revision of an answer serves as the token.
fn token(header: Option<&ResponseHeader>) -> anyhow::Result<u64> {
    Ok(header.context("an answer without a revision")?.revision().try_into()?)
}

/// Takes one lock from the lock service, or several in one transaction. Those share a token.
pub(crate) struct Etcd {
    client: Client,
    lease: i64,
    names: Vec<String>,
    /// What the lock service wants back on unlock.
    key: Vec<u8>,
}

impl Etcd {
    pub(crate) async fn open(addr: SocketAddr, names: Vec<String>) -> anyhow::Result<Self> {
        let mut client = connect(addr).await?;
        let lease = client.lease_grant(TTL_S, None).await?.id();
        Ok(Self { client, lease, names, key: Vec::new() })
    }

    pub(crate) async fn lock(&mut self) -> anyhow::Result<Vec<u64>> {
        let lease = self.lease;
        if let [name] = &self.names[..] {
            let options = LockOptions::new().with_lease(lease);
            let locked = self.client.lock(name.as_str(), Some(options)).await?;
            self.key = locked.key().to_vec();
            return Ok(vec![token(locked.header())?]);
        }
        let put = |name: &str| TxnOp::put(name, "", Some(PutOptions::new().with_lease(lease)));
        Ok(vec![self.if_created_at(0, put).await?; self.names.len()])
    }

    pub(crate) async fn unlock(&mut self, tokens: &[u64]) -> anyhow::Result<()> {
        if let [_] = tokens {
            self.client.unlock(std::mem::take(&mut self.key)).await?;
        } else {
            self.if_created_at(tokens[0].try_into()?, |name| TxnOp::delete(name, None)).await?;
        }
        Ok(())
    }

    /// Revokes the lease, so that it does not slow the next run.
    pub(crate) async fn close(&mut self) -> anyhow::Result<()> {
        self.client.lease_revoke(self.lease).await?;
        Ok(())
    }

    /// Changes every key if all were created at that revision. An absent key has revision 0.
    async fn if_created_at(
        &mut self,
        created: i64,
        change: impl Fn(&str) -> TxnOp,
    ) -> anyhow::Result<u64> {
        let names = || self.names.iter().map(String::as_str);
        let unchanged = |name| Compare::create_revision(name, CompareOp::Equal, created);
        let ask = Txn::new()
            .when(names().map(unchanged).collect::<Vec<_>>())
            .and_then(names().map(change).collect::<Vec<_>>());
        let answer = self.client.txn(ask).await?;
        ensure!(answer.succeeded(), "another client has one of the locks");
        token(answer.header())
    }
}

/// Renews leases over one connection. The crate gives each lease a lasting stream of its own.
pub(crate) struct KeepAlives(Vec<(LeaseKeeper, LeaseKeepAliveStream)>);

impl KeepAlives {
    pub(crate) async fn open(addr: SocketAddr, leases: &[i64]) -> anyhow::Result<Self> {
        let (mut client, mut streams) = (connect(addr).await?, Vec::new());
        for &lease in leases {
            streams.push(client.lease_keep_alive(lease).await?);
        }
        Ok(Self(streams))
    }

    pub(crate) async fn renew(&mut self) -> anyhow::Result<()> {
        for (keeper, _) in &mut self.0 {
            keeper.keep_alive().await?;
        }
        for (_, answers) in &mut self.0 {
            let answer = answers.message().await?.context("etcd ended the stream")?;
            ensure!(answer.ttl() == TTL_S, "etcd lost a lease");
        }
        Ok(())
    }
}
