//! A minimal HTTP server that responds on the listeners while the node is still reading its data.
//!
//! Liveness probes get 200, so that a supervisor does not restart a node whose start takes long.
//! Every other request gets 503 `not_ready`, on which a client tries another node. Each connection
//! is closed after one response, so none has to be handed over to the real workers later.

use crate::bounds::{SHORT_TIMEOUT, SURPLUS_CONNECTIONS};
use crate::connection;
use crate::trace_context::TraceId;
use leasehold_access::{Channel, Tls};
use leasehold_convert::ApiError;
use leasehold_util::reload::Reloaded;
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

/// The maximum number of bytes that are read from one connection.
const REQUEST_MAX: u64 = 512 << 10;

const ALIVE: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\n\
    cache-control: no-store\r\nconnection: close\r\ncontent-length: 15\r\n\r\n{\"status\":\"ok\"}";

/// The tasks that respond during the start. They run until this is ended or dropped.
#[derive(Debug, Default)]
pub struct Starting(JoinSet<()>);

impl Starting {
    /// Starts responding on `listener`. If `health` is false, the liveness probes get 503 there
    /// too.
    pub(crate) fn add(
        &mut self,
        listener: std::net::TcpListener,
        health: bool,
        tls: Option<Arc<Reloaded<Tls>>>,
    ) -> io::Result<()> {
        self.0.spawn(accept(TcpListener::from_std(listener)?, health, tls));
        Ok(())
    }

    /// Stops accepting. Connections that are already accepted still get their response, and new
    /// ones wait in the kernel until [`crate::start`] serves them.
    pub async fn end(mut self) {
        self.0.shutdown().await;
    }
}

async fn accept(listener: TcpListener, health: bool, tls: Option<Arc<Reloaded<Tls>>>) {
    let slots = Arc::new(Semaphore::new(SURPLUS_CONNECTIONS));
    while let Ok(slot) = Arc::clone(&slots).acquire_owned().await {
        let Ok((socket, _)) = listener.accept().await else {
            // The process has most likely run out of file descriptors. Retrying at once would spin.
            tokio::time::sleep(SHORT_TIMEOUT / 10).await;
            continue;
        };
        let tls = tls.clone();
        tokio::spawn(async move {
            let _ =
                tokio::time::timeout(SHORT_TIMEOUT, answer(socket, health, tls.as_deref())).await;
            drop(slot);
        });
    }
}

async fn answer(socket: TcpStream, health: bool, tls: Option<&Reloaded<Tls>>) -> io::Result<()> {
    let (input, mut output) = tokio::io::split(Channel::accept(socket, tls).await?.0);
    let mut input = BufReader::new(input.take(REQUEST_MAX));
    let mut line = Vec::new();
    input.read_until(b'\n', &mut line).await?;
    let mut words = line.split(|byte| b" ?".contains(byte));
    let mut answer = match (words.next(), words.next()) {
        (Some(b"GET" | b"HEAD"), Some(b"/livez" | b"/healthz")) if health => ALIVE.to_vec(),
        _ => connection::closing_response(
            *ApiError::not_ready("its data to be read, or for disk space if its log says so")
                .problem,
            TraceId::random(),
        ),
    };
    if line.starts_with(b"HEAD ")
        && let Some(end) = answer.windows(4).position(|four| four == b"\r\n\r\n")
    {
        answer.truncate(end + 4);
    }
    output.write_all(&answer).await?;
    output.shutdown().await?;
    // Closing with unread input would reset the connection, and the answer could be lost.
    tokio::io::copy_buf(&mut input, &mut tokio::io::sink()).await.map(drop)
}
