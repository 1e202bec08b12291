//! Locks with tokens in Redis, by a client as cheap as the one for HTTP.

use std::net::SocketAddr;

use anyhow::{Context as _, ensure};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

const LOCK: &str = "if redis.call('SET', KEYS[1], ARGV[1], 'NX', 'PX', '60000') then \
                    return redis.call('INCR', KEYS[2]) end return 0";
const UNLOCK: &str = "if redis.call('GET', KEYS[1]) == ARGV[1] then \
                      return redis.call('DEL', KEYS[1]) end return 0";

/// Takes all its locks in one pipeline.
#[derive(Debug)]
pub(crate) struct Redis {
    stream: BufReader<TcpStream>,
    line: String,
    lock: String,
    unlock: String,
    answers: Vec<u64>,
}

impl Redis {
    pub(crate) async fn open(
        addr: SocketAddr,
        names: &[impl AsRef<str>],
        client: usize,
    ) -> anyhow::Result<Self> {
        let stream = TcpStream::connect(addr).await?;
        stream.set_nodelay(true)?;
        let mut stream = BufReader::new(stream);
        let (lock, unlock) = (load(&mut stream, LOCK).await?, load(&mut stream, UNLOCK).await?);
        let owner = format!("w{client}");
        let each = |script: &str| {
            let call = |name: &str| command(&["EVALSHA", script, "2", name, "token", &owner]);
            names.iter().map(|name| call(name.as_ref())).collect()
        };
        let answers = vec![0; names.len()];
        Ok(Self { stream, line: String::new(), lock: each(&lock), unlock: each(&unlock), answers })
    }

    /// Returns the token of each lock.
    pub(crate) async fn lock(&mut self) -> anyhow::Result<&[u64]> {
        self.stream.write_all(self.lock.as_bytes()).await?;
        self.read().await
    }

    pub(crate) async fn unlock(&mut self) -> anyhow::Result<()> {
        self.stream.write_all(self.unlock.as_bytes()).await?;
        self.read().await.map(drop)
    }

    async fn read(&mut self) -> anyhow::Result<&[u64]> {
        for answer in &mut self.answers {
            self.line.clear();
            self.stream.read_line(&mut self.line).await?;
            let number = self.line.trim_end().strip_prefix(':');
            *answer = number.with_context(|| format!("Redis answered {:?}", self.line))?.parse()?;
            ensure!(*answer > 0, "another client has the lock, and Redis has no queue");
        }
        Ok(&self.answers)
    }
}

/// Returns the hash by which the script is called.
async fn load(stream: &mut BufReader<TcpStream>, script: &str) -> anyhow::Result<String> {
    stream.write_all(command(&["SCRIPT", "LOAD", script]).as_bytes()).await?;
    let mut lines = stream.lines();
    let length = lines.next_line().await?.context("Redis hung up")?;
    ensure!(length.starts_with('$'), "Redis answered {length:?}");
    lines.next_line().await?.context("Redis hung up")
}

fn command(words: &[&str]) -> String {
    let parts = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len()));
    std::iter::once(format!("*{}\r\n", words.len())).chain(parts).collect()
}
