//! One session with ZooKeeper, which workers can share. Answers come in the order of the requests.

use std::collections::HashMap;
use std::net::SocketAddr;

use anyhow::{Context as _, ensure};
use bytes::{Buf as _, BufMut as _, Bytes};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;

use super::{Answer, SESSION_MS, take_text};

const FRAME_MAX: u32 = 1 << 20;
/// Stands for the request's number in a watch event.
const EVENT: i32 = -1;
/// More than a run has workers, so that all waiting requests go out in one write.
const GATHERED_MAX: usize = 1_024;

/// The connection closes with the last clone.
#[derive(Debug, Clone)]
pub(crate) struct Pipeline(UnboundedSender<Request>);

/// A path, and whom to tell of its next change. In a queue, each node has one watcher.
pub(super) type Watch = (Bytes, oneshot::Sender<()>);

struct Request {
    body: Vec<u8>,
    watch: Option<Watch>,
    answer: oneshot::Sender<Answer>,
}

impl Pipeline {
    pub(crate) async fn open(addr: SocketAddr) -> anyhow::Result<Self> {
        let stream = TcpStream::connect(addr).await?;
        stream.set_nodelay(true)?;
        let (reader, mut writer) = stream.into_split();
        let mut reader = BufReader::new(reader);

        let mut hello = Vec::new();
        hello.put_u64(0); // The last zxid seen.
        hello.put_i32(SESSION_MS);
        hello.put_bytes(0, 8 + 4 + 1); // A new session, no password, not read-only.
        let mut frame = Vec::new();
        put_frame(&mut frame, 0, &hello); // Here the number is the protocol's version.
        writer.write_all(&frame).await?;
        receive(&mut reader).await?;

        let (requests, unsent) = unbounded_channel();
        let (sent, unanswered) = unbounded_channel();
        tokio::spawn(async move {
            // The end of either half drops all requests, which fails their callers.
            tokio::select! {
                _ = send_all(writer, unsent, sent) => {}
                _ = receive_all(reader, unanswered) => {}
            }
        });
        Ok(Self(requests))
    }

    pub(super) async fn call(&self, body: Vec<u8>, watch: Option<Watch>) -> anyhow::Result<Answer> {
        let (answer, answered) = oneshot::channel();
        // A request that cannot be sent is dropped, and so fails below.
        let _ = self.0.send(Request { body, watch, answer });
        answered.await.context("ZooKeeper hung up, or broke its protocol")
    }
}

async fn send_all(
    mut writer: OwnedWriteHalf,
    mut unsent: UnboundedReceiver<Request>,
    sent: UnboundedSender<(i32, Request)>,
) -> anyhow::Result<()> {
    let mut number = 0;
    let mut requests = Vec::new();
    let mut frames = Vec::new();
    while unsent.recv_many(&mut requests, GATHERED_MAX).await > 0 {
        for request in requests.drain(..) {
            number += 1;
            put_frame(&mut frames, number, &request.body);
            ensure!(sent.send((number, request)).is_ok(), "nobody reads the answers");
        }
        writer.write_all(&frames).await?;
        frames.clear();
    }
    Ok(())
}

async fn receive_all(
    mut reader: BufReader<OwnedReadHalf>,
    mut unanswered: UnboundedReceiver<(i32, Request)>,
) -> anyhow::Result<()> {
    let mut watches: HashMap<Bytes, oneshot::Sender<()>> = HashMap::new();
    loop {
        let mut body = receive(&mut reader).await?;
        let number = body.try_get_i32()?;
        let zxid = body.try_get_u64()?;
        let error = body.try_get_i32()?;
        if number == EVENT {
            body.try_get_u64()?; // The kind of change, and the session's state.
            let watcher = watches.remove(&take_text(&mut body)?).context("an unasked event")?;
            let _ = watcher.send(());
            continue;
        }
        let (expected, request) = unanswered.try_recv()?;
        ensure!(number == expected, "an answer to another request");
        if error == 0 {
            watches.extend(request.watch);
        }
        let _ = request.answer.send(Answer { zxid, error, body });
    }
}

fn put_frame(out: &mut Vec<u8>, number: i32, body: &[u8]) {
    out.put_u32((size_of::<i32>() + body.len()) as u32);
    out.put_i32(number);
    out.put_slice(body);
}

async fn receive(reader: &mut BufReader<OwnedReadHalf>) -> anyhow::Result<Bytes> {
    let length = reader.read_u32().await.context("ZooKeeper hung up")?;
    ensure!(length <= FRAME_MAX, "an answer of {length} bytes is not from ZooKeeper");
    let mut frame = vec![0; length as usize];
    reader.read_exact(&mut frame).await?;
    Ok(frame.into())
}
