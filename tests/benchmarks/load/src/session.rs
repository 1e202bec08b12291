//! One worker of one lock service, and its connection.

use std::net::SocketAddr;

use anyhow::bail;
use clap::ValueEnum;

#[cfg(feature = "etcd")]
use crate::etcd::Etcd;
use crate::leasehold::Leasehold;
use crate::redis::Redis;
use crate::shipped::{self, Shipped};
use crate::style::{Recipe, Style};
use crate::zookeeper::{Pipeline, ZooKeeper};

/// What is measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Target {
    /// Leasehold by plain HTTP, without request ids.
    #[value(alias = "http")]
    Leasehold,
    /// Leasehold by the Rust client with its defaults.
    Client,
    /// The same with a request for each call.
    Uncombined,
    Etcd,
    Zookeeper,
    /// Redis with a token for each grant.
    Redis,
    /// Redis without tokens.
    RedisPlain,
    /// Constant answers, each after a group commit.
    Durable,
    Constant,
}

impl Target {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Leasehold => "leasehold",
            Self::Client => "client",
            Self::Uncombined => "uncombined",
            Self::Etcd => "etcd",
            Self::Zookeeper => "zookeeper",
            Self::Redis => "redis",
            Self::RedisPlain => "redis-plain",
            Self::Durable => "durable",
            Self::Constant => "constant",
        }
    }

    /// The server that it runs against.
    pub(crate) fn server(self) -> Self {
        match self {
            Self::Client | Self::Uncombined => Self::Leasehold,
            Self::RedisPlain => Self::Redis,
            other => other,
        }
    }

    /// How it is used without a trial.
    pub(crate) fn usual_style(self) -> Style {
        let recipe = match self {
            Self::Leasehold | Self::Durable | Self::Constant => Recipe::Http,
            Self::Client | Self::Uncombined => Recipe::Guard,
            Self::Etcd => Recipe::LockService,
            Self::Zookeeper => Recipe::EphemeralNode,
            Self::Redis => Recipe::Script,
            Self::RedisPlain => Recipe::SetNx,
        };
        Style { connections: None, recipe }
    }
}

/// A connection, which its clones share.
#[derive(Clone)]
pub(crate) enum Link {
    /// HTTP/1.1 carries one request at a time, so each session dials for itself.
    Http(SocketAddr),
    Shipped(leasehold_client::Client),
    #[cfg(feature = "etcd")]
    Etcd(Box<etcd_client::Client>),
    ZooKeeper(Pipeline),
    Redis(redis::aio::MultiplexedConnection),
}

impl Link {
    /// Links take the nodes in turn, but the Rust client gets them all.
    pub(crate) async fn open(
        target: Target,
        nodes: &[SocketAddr],
        nth: usize,
    ) -> anyhow::Result<Self> {
        let addr = nodes[nth % nodes.len()];
        Ok(match target {
            // The constant servers get the same requests.
            Target::Leasehold | Target::Durable | Target::Constant => Self::Http(addr),
            Target::Client => Self::Shipped(shipped::connect(nodes, true)?),
            Target::Uncombined => Self::Shipped(shipped::connect(nodes, false)?),
            #[cfg(feature = "etcd")]
            Target::Etcd => Self::Etcd(Box::new(crate::etcd::connect(addr).await?)),
            #[cfg(not(feature = "etcd"))]
            Target::Etcd => bail!(crate::WITHOUT_ETCD),
            Target::Zookeeper => Self::ZooKeeper(Pipeline::open(addr).await?),
            Target::Redis | Target::RedisPlain => Self::Redis(crate::redis::connect(addr).await?),
        })
    }
}

/// A connected client that locks and unlocks.
pub(crate) enum Session {
    Leasehold(Leasehold),
    Shipped(Box<Shipped>),
    #[cfg(feature = "etcd")]
    Etcd(Box<Etcd>),
    ZooKeeper(ZooKeeper),
    Redis(Redis),
}

impl Session {
    pub(crate) async fn open(
        link: Link,
        recipe: Recipe,
        names: Vec<String>,
        client: usize,
        contended: bool,
    ) -> anyhow::Result<Self> {
        Ok(match link {
            Link::Http(addr) => Self::Leasehold(Leasehold::open(addr, names, client).await?),
            Link::Shipped(link) => Self::Shipped(Box::new(Shipped::new(link, names))),
            #[cfg(feature = "etcd")]
            Link::Etcd(link) => Self::Etcd(Box::new(Etcd::open(*link, names, recipe).await?)),
            Link::ZooKeeper(link) => {
                let [name] = &names[..] else { bail!("ZooKeeper's client takes no batches") };
                Self::ZooKeeper(ZooKeeper::open(link, name, contended).await?)
            }
            Link::Redis(link) => Self::Redis(Redis::open(link, names, client, recipe).await?),
        })
    }

    /// Waits until the locks are ours, and returns their tokens.
    pub(crate) async fn lock(&mut self) -> anyhow::Result<Vec<u64>> {
        match self {
            Self::Leasehold(session) => session.lock().await,
            Self::Shipped(session) => Ok(vec![session.lock().await?]),
            #[cfg(feature = "etcd")]
            Self::Etcd(session) => session.lock().await,
            Self::ZooKeeper(session) => Ok(vec![session.lock().await?]),
            Self::Redis(session) => session.lock().await,
        }
    }

    pub(crate) async fn unlock(&mut self, tokens: &[u64]) -> anyhow::Result<()> {
        match self {
            Self::Leasehold(session) => session.unlock(tokens).await,
            Self::Shipped(session) => session.unlock().await,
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
