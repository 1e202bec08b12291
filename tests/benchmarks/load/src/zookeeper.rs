//! A minimal ZooKeeper client. A lock is one ephemeral node, which takes one request. Only a
//! contended lock pays for the queue of sequential nodes.

mod pipeline;

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use bytes::{Buf as _, BufMut as _, Bytes};
use tokio::sync::oneshot;

pub(crate) use self::pipeline::Pipeline;

/// Longer than a whole comparison, so no ping is needed and no expiry disturbs a later run.
pub(crate) const SESSION_MS: i32 = 3_600_000;

const NUDGE_EVERY: Duration = Duration::from_millis(100);

const CREATE: i32 = 1;
const DELETE: i32 = 2;
const GET_DATA: i32 = 4;
const GET_CHILDREN: i32 = 8;

const PERSISTENT: i32 = 0;
const EPHEMERAL: i32 = 1;
const EPHEMERAL_SEQUENTIAL: i32 = 3;

const NO_NODE: i32 = -101;
const NODE_EXISTS: i32 = -110;

const ANY_VERSION: i32 = -1;
const ALL_PERMISSIONS: i32 = 31;

#[derive(Debug)]
pub(crate) struct ZooKeeper {
    pipeline: Pipeline,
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
    pub(crate) async fn open(pipeline: Pipeline, name: &str, queued: bool) -> anyhow::Result<Self> {
        let path = format!("/{}", name.replace('/', "-"));
        let session = Self { pipeline, own: path.clone(), path, queued };
        if queued {
            let parent = session.create(&session.path, PERSISTENT).await?;
            if parent.error != NODE_EXISTS {
                parent.ok()?;
            }
        }
        Ok(session)
    }

    /// Returns the token: the zxid at which the client's node was created.
    pub(crate) async fn lock(&mut self) -> anyhow::Result<u64> {
        if !self.queued {
            return Ok(self.create(&self.path, EPHEMERAL).await?.ok()?.zxid);
        }
        let prefix = format!("{}/n", self.path);
        let mut created = self.create(&prefix, EPHEMERAL_SEQUENTIAL).await?.ok()?;
        self.own = String::from_utf8(take_text(&mut created.body)?.into())?;
        while let Some(ahead) = self.ahead().await? {
            self.await_change(ahead).await?;
        }
        Ok(created.zxid)
    }

    pub(crate) async fn unlock(&self) -> anyhow::Result<()> {
        let mut delete = request(DELETE, &self.own);
        delete.put_i32(ANY_VERSION);
        self.pipeline.call(delete, None).await?.ok().map(drop)
    }

    /// Returns at once if the node is gone.
    async fn await_change(&self, path: String) -> anyhow::Result<()> {
        let mut read = request(GET_DATA, &path);
        read.put_u8(1); // With a watch.
        let (watcher, changed) = oneshot::channel();
        let answer = self.pipeline.call(read, Some((path.into(), watcher))).await?;
        if answer.error == NO_NODE {
            return Ok(());
        }
        answer.ok()?;
        changed.await.context("ZooKeeper hung up during a watch")
    }

    /// The node just before ours in the queue.
    async fn ahead(&self) -> anyhow::Result<Option<String>> {
        let mut list = request(GET_CHILDREN, &self.path);
        list.put_u8(0); // Without a watch.
        let mut children = self.pipeline.call(list, None).await?.ok()?.body;
        let (_, own) = self.own.rsplit_once('/').context("a node without a parent")?;
        let mut ahead = None;
        for _ in 0..children.try_get_i32()? {
            ahead = ahead.max(Some(take_text(&mut children)?).filter(|child| *child < own));
        }
        Ok(ahead.map(|name| format!("{}/{}", self.path, String::from_utf8_lossy(&name))))
    }

    async fn create(&self, path: &str, mode: i32) -> anyhow::Result<Answer> {
        let mut create = request(CREATE, path);
        put_text(&mut create, ""); // No data.
        create.put_i32(1); // One entry in the access list.
        create.put_i32(ALL_PERMISSIONS);
        put_text(&mut create, "world");
        put_text(&mut create, "anyone");
        create.put_i32(mode);
        self.pipeline.call(create, None).await
    }
}

/// Sends a server of an ensemble a read now and then, for ever.
///
/// ZooKeeper 3.8.0 can leave a committed write unanswered until the server's next request. A real client's
/// pings would end that stall. Ours sends none, and all its workers may be waiting.
pub(crate) async fn keep_awake(addr: SocketAddr) -> anyhow::Result<()> {
    // Opening a session is a write too, and the next attempt is the next request.
    let pipeline = loop {
        if let Ok(opened) = tokio::time::timeout(10 * NUDGE_EVERY, Pipeline::open(addr)).await {
            break opened?;
        }
    };
    loop {
        let mut read = request(GET_DATA, "/");
        read.put_u8(0); // Without a watch.
        // The read may be the request that stalls.
        let _ = tokio::time::timeout(NUDGE_EVERY, pipeline.call(read, None)).await;
        tokio::time::sleep(NUDGE_EVERY).await;
    }
}

/// The start of a request, with room for the rest.
fn request(operation: i32, path: &str) -> Vec<u8> {
    let mut out = Vec::with_capacity(128);
    out.put_i32(operation);
    put_text(&mut out, path);
    out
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
