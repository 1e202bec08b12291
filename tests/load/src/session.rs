//! One client of one lock service, on one connection.

use std::net::SocketAddr;

use clap::ValueEnum;

use crate::etcd::Gateway;
use crate::grpc::Grpc;
use crate::leasehold::Leasehold;
use crate::resp::Redis;
use crate::zookeeper::ZooKeeper;

/// What is measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Target {
    Leasehold,
    /// etcd's lock service through its JSON gateway.
    Etcd,
    /// The same service through gRPC, so that the gateway is not what is measured.
    EtcdGrpc,
    Zookeeper,
    Redis,
    /// Constant answers, each after a group commit.
    Durable,
    Constant,
}

impl Target {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Leasehold => "leasehold",
            Self::Etcd => "etcd (JSON)",
            Self::EtcdGrpc => "etcd (gRPC)",
            Self::Zookeeper => "ZooKeeper",
            Self::Redis => "Redis",
            Self::Durable => "durable",
            Self::Constant => "constant",
        }
    }
}

/// A connected client that locks and unlocks one name.
#[derive(Debug)]
pub(crate) enum Session {
    Leasehold(Leasehold),
    Gateway(Gateway),
    Grpc(Grpc),
    ZooKeeper(ZooKeeper),
    Redis(Redis),
}

impl Session {
    pub(crate) async fn open(
        target: Target,
        addr: SocketAddr,
        name: &str,
        client: usize,
        contended: bool,
    ) -> anyhow::Result<Self> {
        Ok(match target {
            // The constant servers get the same requests.
            Target::Leasehold | Target::Durable | Target::Constant => {
                Self::Leasehold(Leasehold::open(addr, name, client).await?)
            }
            Target::Etcd => Self::Gateway(Gateway::open(addr, name).await?),
            Target::EtcdGrpc => Self::Grpc(Grpc::open(addr, name).await?),
            Target::Zookeeper => Self::ZooKeeper(ZooKeeper::open(addr, name, contended).await?),
            Target::Redis => Self::Redis(Redis::open(addr, &[name], client).await?),
        })
    }

    /// Waits until the lock is ours, and returns its token.
    pub(crate) async fn lock(&mut self) -> anyhow::Result<u64> {
        match self {
            Self::Leasehold(session) => session.lock().await,
            Self::Gateway(session) => session.lock().await,
            Self::Grpc(session) => session.lock().await,
            Self::ZooKeeper(session) => session.lock().await,
            Self::Redis(session) => Ok(session.lock().await?[0]),
        }
    }

    pub(crate) async fn unlock(&mut self) -> anyhow::Result<()> {
        match self {
            Self::Leasehold(session) => session.unlock().await,
            Self::Gateway(session) => session.unlock().await,
            Self::Grpc(session) => session.unlock().await,
            Self::ZooKeeper(session) => session.unlock().await,
            Self::Redis(session) => session.unlock().await,
        }
    }

    /// The etcd lease to revoke after the run, so that it does not slow the next one.
    pub(crate) fn leftover(&self) -> Option<i64> {
        match self {
            Self::Leasehold(_) | Self::ZooKeeper(_) | Self::Redis(_) => None,
            Self::Gateway(session) => Some(session.lease()),
            Self::Grpc(session) => Some(session.lease()),
        }
    }
}
