//! A minimal ZooKeeper client. A lock is one ephemeral node, which takes one request. Only a
//! contended lock pays for the queue of sequential nodes.

use std::net::SocketAddr;

use anyhow::{Context as _, ensure};
use bytes::{Buf as _, BufMut as _, Bytes};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

/// Longer than a whole comparison, so no ping is needed and no expiry disturbs a later run.
pub(crate) const SESSION_MS: i32 = 3_600_000;
const FRAME_MAX: u32 = 1 << 20;

const CREATE: i32 = 1;
const DELETE: i32 = 2;
const GET_DATA: i32 = 4;
const GET_CHILDREN: i32 = 8;

const PERSISTENT: i32 = 0;
const EPHEMERAL: i32 = 1;
const EPHEMERAL_SEQUENTIAL: i32 = 3;

const NO_NODE: i32 = -101;
const NODE_EXISTS: i32 = -110;

/// Stands for the request's number in a watch event.
const EVENT: i32 = -1;
const ANY_VERSION: i32 = -1;
const ALL_PERMISSIONS: i32 = 31;

#[derive(Debug)]
pub(crate) struct ZooKeeper {
    stream: BufReader<TcpStream>,
    requests: i32,
    path: String,
    queued: bool,
    /// The node to delete on unlock.
    own: String,
}

struct Answer {
    zxid: u64,
    error: i32,
    body: Bytes,
}

impl Answer {
    fn ok(self) -> anyhow::Result<Self> {
        ensure!(self.error == 0, "ZooKeeper answered with error {}", self.error);
        Ok(self)
    }
}

impl ZooKeeper {
    pub(crate) async fn open(addr: SocketAddr, name: &str, queued: bool) -> anyhow::Result<Self> {
        let stream = TcpStream::connect(addr).await?;
        stream.set_nodelay(true)?;
        let path = format!("/{}", name.replace('/', "-"));
        let stream = BufReader::new(stream);
        let mut session = Self { stream, requests: 0, own: path.clone(), path, queued };
        let hello = |out: &mut Vec<u8>| {
            out.put_bytes(0, 4 + 8); // The protocol's version, the last zxid seen.
            out.put_i32(SESSION_MS);
            out.put_bytes(0, 8 + 4 + 1); // A new session, no password, not read-only.
        };
        session.send(hello).await?;
        session.receive().await?;
        if queued {
            let parent = session.create(session.path.clone(), PERSISTENT).await?;
            if parent.error != NODE_EXISTS {
                parent.ok()?;
            }
        }
        Ok(session)
    }

    /// Returns the token: the zxid at which the client's node was created.
    pub(crate) async fn lock(&mut self) -> anyhow::Result<u64> {
        if !self.queued {
            return Ok(self.create(self.path.clone(), EPHEMERAL).await?.ok()?.zxid);
        }
        let prefix = format!("{}/n", self.path);
        let mut created = self.create(prefix, EPHEMERAL_SEQUENTIAL).await?.ok()?;
        self.own = String::from_utf8(take_text(&mut created.body)?.into())?;
        while let Some(ahead) = self.ahead().await? {
            let watch = self.call(GET_DATA, ahead, |out| out.put_u8(1)).await?;
            if watch.error != NO_NODE {
                watch.ok()?;
                ensure!(self.receive().await?.try_get_i32()? == EVENT, "not a watch event");
            }
        }
        Ok(created.zxid)
    }

    pub(crate) async fn unlock(&mut self) -> anyhow::Result<()> {
        self.call(DELETE, self.own.clone(), |out| out.put_i32(ANY_VERSION)).await?.ok().map(drop)
    }

    /// The node just before ours in the queue.
    async fn ahead(&mut self) -> anyhow::Result<Option<String>> {
        let children = self.call(GET_CHILDREN, self.path.clone(), |out| out.put_u8(0)).await?;
        let mut children = children.ok()?.body;
        let (_, own) = self.own.rsplit_once('/').context("a node without a parent")?;
        let mut ahead = None;
        for _ in 0..children.try_get_i32()? {
            ahead = ahead.max(Some(take_text(&mut children)?).filter(|child| *child < own));
        }
        Ok(ahead.map(|name| format!("{}/{}", self.path, String::from_utf8_lossy(&name))))
    }

    async fn create(&mut self, path: String, mode: i32) -> anyhow::Result<Answer> {
        let rest = |out: &mut Vec<u8>| {
            put_text(out, ""); // No data.
            out.put_i32(1); // One entry in the access list.
            out.put_i32(ALL_PERMISSIONS);
            put_text(out, "world");
            put_text(out, "anyone");
            out.put_i32(mode);
        };
        self.call(CREATE, path, rest).await
    }

    async fn call(
        &mut self,
        operation: i32,
        path: String,
        rest: impl FnOnce(&mut Vec<u8>),
    ) -> anyhow::Result<Answer> {
        self.requests += 1;
        let number = self.requests;
        let request = |out: &mut Vec<u8>| {
            out.put_i32(number);
            out.put_i32(operation);
            put_text(out, &path);
            rest(out);
        };
        self.send(request).await?;
        let mut body = self.receive().await?;
        ensure!(body.try_get_i32()? == number, "an answer to another request");
        Ok(Answer { zxid: body.try_get_u64()?, error: body.try_get_i32()?, body })
    }

    async fn send(&mut self, fill: impl FnOnce(&mut Vec<u8>)) -> anyhow::Result<()> {
        let mut frame = Vec::with_capacity(128);
        frame.put_u32(0);
        fill(&mut frame);
        let length = frame.len() as u32 - 4;
        frame[..4].copy_from_slice(&length.to_be_bytes());
        Ok(self.stream.write_all(&frame).await?)
    }

    async fn receive(&mut self) -> anyhow::Result<Bytes> {
        let length = self.stream.read_u32().await.context("ZooKeeper hung up")?;
        ensure!(length <= FRAME_MAX, "an answer of {length} bytes is not from ZooKeeper");
        let mut frame = vec![0; length as usize];
        self.stream.read_exact(&mut frame).await?;
        Ok(frame.into())
    }
}

fn put_text(out: &mut Vec<u8>, text: &str) {
    out.put_u32(text.len() as u32);
    out.put_slice(text.as_bytes());
}

fn take_text(from: &mut Bytes) -> anyhow::Result<Bytes> {
    let length = from.try_get_u32()? as usize;
    ensure!(length <= from.len(), "a text is cut short");
    Ok(from.split_to(length))
}
