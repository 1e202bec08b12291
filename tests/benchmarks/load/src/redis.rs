//! Locks in Redis, with or without tokens, by the `redis` crate.

use std::net::SocketAddr;

use anyhow::ensure;
use redis::aio::MultiplexedConnection;
use redis::io::tcp::TcpSettings;
use redis::{AsyncConnectionConfig, Client, IntoConnectionInfo as _, Value, cmd, pipe};

use crate::style::Recipe;

/// Longer than any run.
const TTL_MS: u64 = 60_000;
/// The key that counts the tokens.
const COUNTER: &str = "token";
/// Both scripts take the counter and then the locks, and answer 0 if another client has one.
const LOCK: &str = "for i = 2, #KEYS do \
                    if not redis.call('SET', KEYS[i], ARGV[1], 'NX', 'PX', ARGV[2]) then \
                    return 0 end end return redis.call('INCR', KEYS[1])";
/// The locks were taken together and the first expires first, so it speaks for all.
const UNLOCK: &str = "if redis.call('GET', KEYS[2]) ~= ARGV[1] then return 0 end \
                      return redis.call('DEL', unpack(KEYS, 2))";
const TAKEN: &str = "another client has the lock, and Redis has no queue";

/// As the other clients: without Nagle's delay, and patient with a slow sync.
pub(crate) async fn connect(addr: SocketAddr) -> anyhow::Result<MultiplexedConnection> {
    let place = format!("redis://{addr}").into_connection_info()?;
    let redis = Client::open(place.set_tcp_settings(TcpSettings::default().set_nodelay(true)))?;
    let patient = AsyncConnectionConfig::new().set_response_timeout(None);
    Ok(redis.get_multiplexed_async_connection_with_config(&patient).await?)
}

/// Takes its locks in one script or transaction. They share a token.
#[derive(Debug)]
pub(crate) struct Redis {
    connection: MultiplexedConnection,
    recipe: Recipe,
    owner: String,
    names: Vec<String>,
    /// The hashes by which the scripts are called.
    lock: String,
    unlock: String,
}

impl Redis {
    pub(crate) async fn open(
        mut connection: MultiplexedConnection,
        names: Vec<String>,
        client: usize,
        recipe: Recipe,
    ) -> anyhow::Result<Self> {
        let lock = cmd("SCRIPT").arg("LOAD").arg(LOCK).query_async(&mut connection).await?;
        let unlock = cmd("SCRIPT").arg("LOAD").arg(UNLOCK).query_async(&mut connection).await?;
        Ok(Self { connection, recipe, owner: format!("w{client}"), names, lock, unlock })
    }

    pub(crate) async fn lock(&self) -> anyhow::Result<Vec<u64>> {
        let token = match self.recipe {
            Recipe::Transaction => self.lock_in_transaction().await?,
            Recipe::SetNx => return self.lock_without_token().await,
            _ => self.call(&self.lock).await?,
        };
        Ok(vec![token; self.names.len()])
    }

    /// Always a script, because a transaction cannot compare the owner in one round trip.
    pub(crate) async fn unlock(&self) -> anyhow::Result<()> {
        self.call(&self.unlock).await.map(drop)
    }

    async fn lock_without_token(&self) -> anyhow::Result<Vec<u64>> {
        ensure!(self.names.len() == 1, "SET takes one lock");
        let mut call = cmd("SET");
        call.arg(&self.names[0]).arg(&self.owner).arg("NX").arg("PX").arg(TTL_MS);
        let answer: Value = call.query_async(&mut self.connection.clone()).await?;
        ensure!(matches!(answer, Value::Okay), TAKEN);
        Ok(Vec::new())
    }

    async fn lock_in_transaction(&self) -> anyhow::Result<u64> {
        let mut calls = pipe();
        calls.atomic().cmd("INCR").arg(COUNTER);
        for name in &self.names {
            calls.cmd("SET").arg(name).arg(&self.owner).arg("NX").arg("PX").arg(TTL_MS);
        }
        let answers: Vec<Value> = calls.query_async(&mut self.connection.clone()).await?;
        let [Value::Int(token), locks @ ..] = &answers[..] else {
            anyhow::bail!("an answer without a token")
        };
        ensure!(locks.iter().all(|lock| matches!(lock, Value::Okay)), TAKEN);
        Ok(u64::try_from(*token)?)
    }

    async fn call(&self, script: &str) -> anyhow::Result<u64> {
        let mut call = cmd("EVALSHA");
        call.arg(script).arg(1 + self.names.len()).arg(COUNTER).arg(&self.names);
        call.arg(&self.owner).arg(TTL_MS);
        let answer: u64 = call.query_async(&mut self.connection.clone()).await?;
        ensure!(answer != 0, TAKEN);
        Ok(answer)
    }
}
