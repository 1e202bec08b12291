//! One client of one lock service, on one connection.

use std::net::SocketAddr;

use anyhow::bail;
use clap::ValueEnum;

#[cfg(feature = "etcd")]
use crate::etcd::Etcd;
use crate::leasehold::Leasehold;
use crate::redis::Redis;
use crate::zookeeper::ZooKeeper;

/// What is measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Target {
    Leasehold,
    Etcd,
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
            Self::Etcd => "etcd",
            Self::Zookeeper => "zookeeper",
            Self::Redis => "redis",
            Self::Durable => "durable",
            Self::Constant => "constant",
        }
    }
}

/// A connected client that locks and unlocks its names, all in one request.
pub(crate) enum Session {
    Leasehold(Leasehold),
    #[cfg(feature = "etcd")]
    Etcd(Box<Etcd>),
    ZooKeeper(ZooKeeper),
    Redis(Redis),
}

impl Session {
    pub(crate) async fn open(
        target: Target,
        addr: SocketAddr,
        names: Vec<String>,
        client: usize,
        contended: bool,
    ) -> anyhow::Result<Self> {
        Ok(match target {
            // The constant servers get the same requests.
            Target::Leasehold | Target::Durable | Target::Constant => {
                Self::Leasehold(Leasehold::open(addr, names, client).await?)
            }
            #[cfg(feature = "etcd")]
            Target::Etcd => Self::Etcd(Box::new(Etcd::open(addr, names).await?)),
            #[cfg(not(feature = "etcd"))]
            Target::Etcd => bail!(crate::WITHOUT_ETCD),
            Target::Zookeeper => {
                let [name] = &names[..] else { bail!("ZooKeeper's client takes no batches") };
                Self::ZooKeeper(ZooKeeper::open(addr, name, contended).await?)
            }
            Target::Redis => Self::Redis(Redis::open(addr, names, client).await?),
        })
    }

    /// Waits until the locks are ours, and returns their tokens.
    pub(crate) async fn lock(&mut self) -> anyhow::Result<Vec<u64>> {
        match self {
            Self::Leasehold(session) => session.lock().await,
            #[cfg(feature = "etcd")]
            Self::Etcd(session) => session.lock().await,
            Self::ZooKeeper(session) => Ok(vec![session.lock().await?]),
            Self::Redis(session) => session.lock().await,
        }
    }

    pub(crate) async fn unlock(&mut self, tokens: &[u64]) -> anyhow::Result<()> {
        match self {
            Self::Leasehold(session) => session.unlock(tokens).await,
            #[cfg(feature = "etcd")]
            Self::Etcd(session) => session.unlock(tokens).await,
            Self::ZooKeeper(session) => session.unlock().await,
            Self::Redis(session) => session.unlock().await,
        }
    }

    pub(crate) async fn close(&mut self) -> anyhow::Result<()> {
        #[cfg(feature = "etcd")]
        if let Self::Etcd(session) = self {
            session.close().await?;
        }
        Ok(())
    }
}
