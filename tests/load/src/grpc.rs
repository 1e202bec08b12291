//! Minimal gRPC clients for etcd: its lock service, transactions and keep-alives.

use std::net::SocketAddr;

use anyhow::{Context as _, ensure};
use bytes::{Buf as _, Bytes, BytesMut};
use h2::client::{ResponseFuture, SendRequest};
use h2::{RecvStream, SendStream};
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{Request, Uri};
use tokio::net::TcpStream;

use crate::etcd::TTL_S;
use crate::protobuf::{PREFIX, bytes, find_bytes, find_number, message, nested, number};

/// One connection.
#[derive(Debug)]
pub(crate) struct Channel {
    send: SendRequest<Bytes>,
    driver: tokio::task::JoinHandle<()>,
    authority: Authority,
}

impl Channel {
    pub(crate) async fn open(addr: SocketAddr) -> anyhow::Result<Self> {
        let stream = TcpStream::connect(addr).await?;
        stream.set_nodelay(true)?;
        let (send, connection) = h2::client::handshake(stream).await?;
        let driver = tokio::spawn(async move {
            // The loop that uses the connection reports its loss.
            let _ = connection.await;
        });
        Ok(Self { send, driver, authority: addr.to_string().parse()? })
    }

    /// Opens a lease.
    pub(crate) async fn lease(&self) -> anyhow::Result<i64> {
        let ask = message(|out| number(out, 1, TTL_S as u64));
        let granted = self.call("/etcdserverpb.Lease/LeaseGrant", ask).await?;
        Ok(find_number(&granted, 2).context("no lease id")? as i64)
    }

    async fn begin(
        &self,
        path: &'static str,
    ) -> anyhow::Result<(ResponseFuture, SendStream<Bytes>)> {
        let uri = Uri::builder().scheme(Scheme::HTTP).authority(self.authority.clone());
        let request = Request::post(uri.path_and_query(PathAndQuery::from_static(path)).build()?)
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(())?;
        Ok(self.send.clone().ready().await?.send_request(request, false)?)
    }

    async fn call(&self, path: &'static str, message: Bytes) -> anyhow::Result<Bytes> {
        let (answer, mut body) = self.begin(path).await?;
        body.send_data(message, true)?;
        let mut stream = answer.await?.into_body();
        let mut data = BytesMut::new();
        while let Some(chunk) = stream.data().await {
            let chunk = chunk?;
            stream.flow_control().release_capacity(chunk.len())?;
            data.extend_from_slice(&chunk);
        }
        let trailers = stream.trailers().await?;
        let status = trailers.as_ref().and_then(|map| map.get("grpc-status"));
        ensure!(status.is_some_and(|status| status == "0"), "a gRPC error: {trailers:?}");
        ensure!(data.len() >= PREFIX, "an answer without a message");
        Ok(data.freeze().slice(PREFIX..))
    }
}

impl Drop for Channel {
    fn drop(&mut self) {
        self.driver.abort();
    }
}

/// The revision in an answer's header, which serves as the token.
fn revision(answer: &Bytes) -> anyhow::Result<u64> {
    find_bytes(answer, 1).and_then(|header| find_number(&header, 3)).context("no revision")
}

/// A client of the lock service.
#[derive(Debug)]
pub(crate) struct Grpc {
    channel: Channel,
    lease: i64,
    lock: Bytes,
    key: Bytes,
}

impl Grpc {
    pub(crate) async fn open(addr: SocketAddr, name: &str) -> anyhow::Result<Self> {
        let channel = Channel::open(addr).await?;
        let lease = channel.lease().await?;
        let lock = message(|out| {
            bytes(out, 1, name.as_bytes());
            number(out, 2, lease as u64);
        });
        Ok(Self { channel, lease, lock, key: Bytes::new() })
    }

    pub(crate) fn lease(&self) -> i64 {
        self.lease
    }

    pub(crate) async fn lock(&mut self) -> anyhow::Result<u64> {
        let locked = self.channel.call("/v3lockpb.Lock/Lock", self.lock.clone()).await?;
        self.key = find_bytes(&locked, 2).context("no key")?;
        revision(&locked)
    }

    pub(crate) async fn unlock(&mut self) -> anyhow::Result<()> {
        let ask = message(|out| bytes(out, 1, &self.key));
        self.channel.call("/v3lockpb.Lock/Unlock", ask).await.map(drop)
    }
}

/// Takes many locks in one transaction. They share a token.
#[derive(Debug)]
pub(crate) struct Transaction {
    channel: Channel,
    lease: i64,
    names: Vec<String>,
}

impl Transaction {
    pub(crate) async fn open(addr: SocketAddr, names: Vec<String>) -> anyhow::Result<Self> {
        let channel = Channel::open(addr).await?;
        Ok(Self { lease: channel.lease().await?, channel, names })
    }

    pub(crate) async fn lock(&self) -> anyhow::Result<u64> {
        let put = |out: &mut BytesMut, key: &[u8]| {
            nested(out, 2, |put| {
                bytes(put, 1, key);
                number(put, 3, self.lease as u64);
            });
        };
        self.if_created_at(0, put).await
    }

    pub(crate) async fn unlock(&self, token: u64) -> anyhow::Result<()> {
        let delete = |out: &mut BytesMut, key: &[u8]| nested(out, 3, |range| bytes(range, 1, key));
        self.if_created_at(token, delete).await.map(drop)
    }

    /// Changes every key if all were created at that revision. An absent key has revision 0.
    async fn if_created_at(
        &self,
        created: u64,
        change: impl Fn(&mut BytesMut, &[u8]),
    ) -> anyhow::Result<u64> {
        const BY_CREATION: u64 = 1;
        let ask = message(|out| {
            for key in self.names.iter().map(String::as_bytes) {
                nested(out, 1, |compare| {
                    number(compare, 2, BY_CREATION);
                    bytes(compare, 3, key);
                    number(compare, 5, created);
                });
                nested(out, 2, |success| change(success, key));
            }
        });
        let answer = self.channel.call("/etcdserverpb.KV/Txn", ask).await?;
        ensure!(find_number(&answer, 2) == Some(1), "another client has one of the locks");
        revision(&answer)
    }
}

/// Renews leases over one lasting stream, as etcd's own client does.
#[derive(Debug)]
pub(crate) struct KeepAlives {
    _channel: Channel,
    send: SendStream<Bytes>,
    receive: RecvStream,
    asks: Bytes,
    leases: usize,
    unread: BytesMut,
}

impl KeepAlives {
    pub(crate) async fn open(addr: SocketAddr, leases: &[i64]) -> anyhow::Result<Self> {
        let channel = Channel::open(addr).await?;
        let (answer, mut send) = channel.begin("/etcdserverpb.Lease/LeaseKeepAlive").await?;
        let ask = |&lease: &i64| message(|out| number(out, 1, lease as u64));
        let asks: Bytes = leases.iter().flat_map(ask).collect();
        // The head of the response comes only with the first answer.
        send.send_data(asks.clone(), false)?;
        let receive = answer.await?.into_body();
        let (leases, unread) = (leases.len(), BytesMut::new());
        let mut stream = Self { _channel: channel, send, receive, asks, leases, unread };
        stream.confirmed().await?;
        Ok(stream)
    }

    pub(crate) async fn renew(&mut self) -> anyhow::Result<()> {
        self.send.send_data(self.asks.clone(), false)?;
        self.confirmed().await
    }

    async fn confirmed(&mut self) -> anyhow::Result<()> {
        for _ in 0..self.leases {
            let length = self.take(PREFIX).await?.slice(1..).get_u32();
            let ttl = find_number(&self.take(length as usize).await?, 3);
            ensure!(ttl == Some(TTL_S as u64), "etcd lost a lease");
        }
        Ok(())
    }

    async fn take(&mut self, length: usize) -> anyhow::Result<Bytes> {
        while self.unread.len() < length {
            let chunk = self.receive.data().await.context("etcd ended the stream")??;
            self.receive.flow_control().release_capacity(chunk.len())?;
            self.unread.extend_from_slice(&chunk);
        }
        Ok(self.unread.split_to(length).freeze())
    }
}
