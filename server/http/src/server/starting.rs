//! A minimal HTTP server that responds on the listeners while the node is still reading its data.
//!
//! Liveness probes get 200, so that a supervisor does not restart a node whose start takes long.
//! Every other request gets 503 `not_ready`, on which a client tries another node. Each connection
//! is closed after one response, so none has to be handed over to the real workers later.
//!
//! The statistics do not exist yet, so the refusals of requests for locks wait in a [`Backlog`].

use crate::bounds::{SHORT_TIMEOUT, SURPLUS_CONNECTIONS};
use crate::connection;
use crate::route_table::ROUTES;
use crate::router::{self, Serves};
use crate::trace_context::TraceId;
use actix_http::{Method, RequestHead, Uri};
use leasehold_access::{Channel, Tls};
use leasehold_convert::ApiError;
use leasehold_statistics::{Cause, Statistics};
use leasehold_util::reload::Reloaded;
use std::io;
use std::sync::Arc;
use std::time::Instant;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, mpsc};
use tokio::task::JoinSet;

/// The maximum number of bytes that are read from one connection.
const REQUEST_MAX: u64 = 512 << 10;
/// The most refusals in a [`Backlog`], which then takes 1 MiB. Further ones are not counted.
const BACKLOG_MAX: usize = 65_536;

const ALIVE: &[u8] = b"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\n\
    cache-control: no-store\r\nconnection: close\r\ncontent-length: 15\r\n\r\n{\"status\":\"ok\"}";

/// The tasks that respond during the start. They run until this is ended or dropped.
#[derive(Debug, Default)]
pub struct Starting(JoinSet<()>);

/// The times of the refusals that the statistics have not counted yet.
#[derive(Debug)]
pub(crate) struct Backlog {
    sender: mpsc::Sender<Instant>,
    receiver: mpsc::Receiver<Instant>,
}

/// What the connections of one listener need for their responses.
struct Responder {
    /// Whether the liveness probes succeed at this listener.
    health: bool,
    tls: Option<Arc<Reloaded<Tls>>>,
    backlog: mpsc::Sender<Instant>,
}

impl Backlog {
    pub(crate) fn new() -> Self {
        let (sender, receiver) = mpsc::channel(BACKLOG_MAX);
        Self { sender, receiver }
    }

    /// Counts the refusals. Returns when the last connection of the start has had its response.
    pub(crate) async fn count(self, statistics: &Statistics) {
        let Self { sender, mut receiver } = self;
        drop(sender);
        let refusal = not_ready();
        while let Some(at) = receiver.recv().await {
            statistics.refused_earlier(&Cause::of(&refusal.problem), at.elapsed());
        }
    }
}

impl Starting {
    /// Starts responding on `listener`. If `health` is false, the liveness probes get 503 there
    /// too.
    pub(crate) fn add(
        &mut self,
        listener: std::net::TcpListener,
        health: bool,
        tls: Option<Arc<Reloaded<Tls>>>,
        backlog: &Backlog,
    ) -> io::Result<()> {
        let responder = Responder { health, tls, backlog: backlog.sender.clone() };
        self.0.spawn(accept(TcpListener::from_std(listener)?, Arc::new(responder)));
        Ok(())
    }

    /// Stops accepting. Connections that are already accepted still get their response, and new
    /// ones wait in the kernel until [`crate::start`] serves them.
    pub async fn end(mut self) {
        self.0.shutdown().await;
    }
}

async fn accept(listener: TcpListener, responder: Arc<Responder>) {
    let slots = Arc::new(Semaphore::new(SURPLUS_CONNECTIONS));
    while let Ok(slot) = Arc::clone(&slots).acquire_owned().await {
        let Ok((socket, _)) = listener.accept().await else {
            // The process has most likely run out of file descriptors. Retrying at once would spin.
            tokio::time::sleep(SHORT_TIMEOUT / 10).await;
            continue;
        };
        let responder = Arc::clone(&responder);
        tokio::spawn(async move {
            let _ = tokio::time::timeout(SHORT_TIMEOUT, answer(socket, &responder)).await;
            drop(slot);
        });
    }
}

fn not_ready() -> ApiError {
    ApiError::not_ready("its data to be read, or for disk space if its log says so")
}

/// Whether the statistics count a POST to this path.
fn is_counted(path: &[u8]) -> bool {
    let Ok(uri) = Uri::try_from(path) else { return false };
    let mut head = RequestHead::default();
    head.method = Method::POST;
    head.uri = uri;
    let routes = ROUTES.iter().map(|row| &row.route);
    let found = router::find(routes, Serves::OnlyApi, &head, || false);
    found.index.is_ok_and(|index| ROUTES[index].route.is_counted())
}

async fn answer(socket: TcpStream, responder: &Responder) -> io::Result<()> {
    let Responder { health, tls, backlog } = responder;
    let (input, mut output) = tokio::io::split(Channel::accept(socket, tls.as_deref()).await?.0);
    let mut input = BufReader::new(input.take(REQUEST_MAX));
    let mut line = Vec::new();
    input.read_until(b'\n', &mut line).await?;
    let mut words = line.split(|byte| b" ?".contains(byte));
    let method = words.next().unwrap_or_default();
    let path = words.next().unwrap_or_default();
    if method == b"POST" && is_counted(path) {
        let _ = backlog.try_send(Instant::now());
    }
    let mut answer = match (method, path) {
        (b"GET" | b"HEAD", b"/livez" | b"/healthz") if *health => ALIVE.to_vec(),
        _ => connection::closing_response(*not_ready().problem, TraceId::random()),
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
