//! etcd's lock service, transactions and keep-alives.

use std::net::SocketAddr;

use anyhow::{Context as _, ensure};
use etcd_client::{
    Client, Compare, CompareOp, LockOptions, PutOptions, ResponseHeader, Txn, TxnOp,
};
use hyper::http::uri::PathAndQuery;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tonic::transport::Channel;
use tonic_prost::ProstCodec;

use crate::style::Recipe;

/// The most operations that etcd takes in one transaction.
pub(crate) const TRANSACTION_MAX: usize = 128;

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

/// Takes one lock from the lock service, or any number in one transaction. Those share a token.
pub(crate) struct Etcd {
    client: Client,
    recipe: Recipe,
    lease: i64,
    names: Vec<String>,
    /// What the lock service wants back on unlock.
    key: Vec<u8>,
}

impl Etcd {
    pub(crate) async fn open(
        mut client: Client,
        names: Vec<String>,
        recipe: Recipe,
    ) -> anyhow::Result<Self> {
        let lease = client.lease_grant(TTL_S, None).await?.id();
        Ok(Self { client, recipe, lease, names, key: Vec::new() })
    }

    pub(crate) async fn lock(&mut self) -> anyhow::Result<Vec<u64>> {
        let lease = self.lease;
        if let (Recipe::LockService, [name]) = (self.recipe, &self.names[..]) {
            let options = LockOptions::new().with_lease(lease);
            let locked = self.client.lock(name.as_str(), Some(options)).await?;
            self.key = locked.key().to_vec();
            return Ok(vec![token(locked.header())?]);
        }
        let put = |name: &str| TxnOp::put(name, "", Some(PutOptions::new().with_lease(lease)));
        Ok(vec![self.if_created_at(0, put).await?; self.names.len()])
    }

    pub(crate) async fn unlock(&mut self, tokens: &[u64]) -> anyhow::Result<()> {
        if let (Recipe::LockService, [_]) = (self.recipe, tokens) {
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
        // Keys that were created together share a lease, so the first one speaks for all.
        let to_check = if created == 0 { self.names.len() } else { 1 };
        let ask = Txn::new()
            .when(names().take(to_check).map(unchanged).collect::<Vec<_>>())
            .and_then(names().map(change).collect::<Vec<_>>());
        let answer = self.client.txn(ask).await?;
        ensure!(answer.succeeded(), "another client has one of the locks");
        token(answer.header())
    }
}

/// Renews leases over one stream, as etcd's own client does. `etcd-client` would open a stream for
/// each lease, which costs the server more.
pub(crate) struct KeepAlives {
    leases: Vec<i64>,
    requests: UnboundedSender<KeepAlive>,
    answers: tonic::Streaming<KeptAlive>,
}

#[derive(prost::Message)]
struct KeepAlive {
    #[prost(int64, tag = "1")]
    lease: i64,
}

#[derive(prost::Message)]
struct KeptAlive {
    #[prost(int64, tag = "3")]
    ttl_s: i64,
}

impl KeepAlives {
    pub(crate) async fn connect(addr: SocketAddr) -> anyhow::Result<Channel> {
        Ok(Channel::from_shared(format!("http://{addr}"))?.connect().await?)
    }

    pub(crate) async fn open(channel: Channel, leases: &[i64]) -> anyhow::Result<Self> {
        let (requests, mut unsent) = unbounded_channel();
        // etcd sends the headers of the stream only with its first answer.
        requests.send(KeepAlive { lease: leases[0] })?;
        let stream = futures_util::stream::poll_fn(move |context| unsent.poll_recv(context));
        let path = PathAndQuery::from_static("/etcdserverpb.Lease/LeaseKeepAlive");
        let codec = ProstCodec::<KeepAlive, KeptAlive>::default();
        let mut grpc = tonic::client::Grpc::new(channel);
        grpc.ready().await?;
        let opened = grpc.streaming(tonic::Request::new(stream), path, codec).await?;
        let mut answers = opened.into_inner();
        answers.message().await?;
        Ok(Self { leases: leases.to_vec(), requests, answers })
    }

    pub(crate) async fn renew(&mut self) -> anyhow::Result<()> {
        for &lease in &self.leases {
            self.requests.send(KeepAlive { lease })?;
        }
        for _ in &self.leases {
            let answer = self.answers.message().await?.context("etcd ended the stream")?;
            ensure!(answer.ttl_s == TTL_S, "etcd lost a lease");
        }
        Ok(())
    }
}
