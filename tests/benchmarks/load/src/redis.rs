//! Locks with tokens in Redis, by the `redis` crate.

use std::net::SocketAddr;

use anyhow::ensure;
use redis::aio::MultiplexedConnection;
use redis::io::tcp::TcpSettings;
use redis::{AsyncConnectionConfig, Client, IntoConnectionInfo as _, cmd, pipe};

const LOCK: &str = "if redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', '60000') then \
                    return redis.call('INCR', KEYS[2]) end return 0";
const UNLOCK: &str = "if redis.call('GET', KEYS[1]) == ARGV[1] then \
                      return redis.call('DEL', KEYS[1]) end return 0";

/// Takes several locks in one pipeline.
#[derive(Debug)]
pub(crate) struct Redis {
    connection: MultiplexedConnection,
    owner: String,
    names: Vec<String>,
    /// The hashes by which the scripts are called.
    lock: String,
    unlock: String,
}

impl Redis {
    pub(crate) async fn open(
        addr: SocketAddr,
        names: Vec<String>,
        client: usize,
    ) -> anyhow::Result<Self> {
        // As the other clients: without Nagle's delay, and patient with a slow sync.
        let place = format!("redis://{addr}").into_connection_info()?;
        let redis = Client::open(place.set_tcp_settings(TcpSettings::default().set_nodelay(true)))?;
        let patient = AsyncConnectionConfig::new().set_response_timeout(None);
        let mut connection = redis.get_multiplexed_async_connection_with_config(&patient).await?;
        let lock = cmd("SCRIPT").arg("LOAD").arg(LOCK).query_async(&mut connection).await?;
        let unlock = cmd("SCRIPT").arg("LOAD").arg(UNLOCK).query_async(&mut connection).await?;
        Ok(Self { connection, owner: format!("w{client}"), names, lock, unlock })
    }

    pub(crate) async fn lock(&self) -> anyhow::Result<Vec<u64>> {
        self.for_each_name(&self.lock).await
    }

    pub(crate) async fn unlock(&self) -> anyhow::Result<()> {
        self.for_each_name(&self.unlock).await.map(drop)
    }

    async fn for_each_name(&self, script: &str) -> anyhow::Result<Vec<u64>> {
        let mut calls = pipe();
        for name in &self.names {
            calls.cmd("EVALSHA").arg(script).arg(2).arg(name).arg("token").arg(&self.owner);
        }
        let answers: Vec<u64> = calls.query_async(&mut self.connection.clone()).await?;
        ensure!(!answers.contains(&0), "another client has the lock, and Redis has no queue");
        Ok(answers)
    }
}
