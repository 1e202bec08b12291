//! A scripted HTTP server for the client's tests.
//!
//! A test starts a [`Fake`] with a closure that turns each [`Received`] request into a [`Reply`].
//! The reply can be a proper response or a fault, such as silence or a response that is cut off.
//! The server records all requests, so that the test can check what the client has sent.

use leasehold_wire::{Code, Grant, HexId, Problem, Renewed, Time};
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::Value;
use std::fmt;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;

/// How long [`Fake::until`] waits before it fails the test.
const TIMEOUT: Duration = Duration::from_secs(60);

/// An HTTP request as the server received it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Received {
    /// The HTTP method, such as `POST`.
    pub method: String,
    /// The path and the query, still percent-encoded.
    pub target: String,
    /// The name and value of each header. The names are in lower case.
    pub headers: Vec<(String, String)>,
    /// The body, which is empty if the request has no `Content-Length`.
    pub body: Vec<u8>,
}

impl Received {
    /// The path, without the query.
    #[must_use]
    pub fn path(&self) -> &str {
        self.target.split('?').next().unwrap_or_default()
    }

    /// The value of the first header with this name, which must be given in lower case.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// The body as JSON, or `null` if it is not valid JSON.
    #[must_use]
    pub fn json(&self) -> Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }

    /// A parameter of the query, undecoded.
    #[must_use]
    pub fn parameter(&self, name: &str) -> Option<&str> {
        let query = self.target.split_once('?')?.1;
        query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
    }
}

/// How the server reacts to a request.
pub enum Reply {
    /// Sends a complete response, and keeps the connection open.
    Answer {
        /// The HTTP status code.
        status: u16,
        /// Headers other than `Content-Length`.
        headers: Vec<(&'static str, String)>,
        /// The body, from which `Content-Length` is computed.
        body: Vec<u8>,
    },
    /// Sends exactly these bytes, and then closes the connection.
    Bytes(Vec<u8>),
    /// Sends nothing, and keeps the connection open until the client closes it.
    Silence,
    /// Waits for the future, and then acts on the reply that it returns.
    Later(Pin<Box<dyn Future<Output = Reply> + Send>>),
    /// Sends the head of a `text/event-stream` response, and then each piece from the channel. It
    /// closes the connection when the channel closes.
    Stream {
        /// Headers other than `Content-Type`.
        headers: Vec<(&'static str, String)>,
        /// The bytes of the body, which are sent as soon as they arrive.
        pieces: mpsc::UnboundedReceiver<Vec<u8>>,
    },
}

impl fmt::Debug for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reply").finish_non_exhaustive()
    }
}

impl Reply {
    /// A response with this status and a JSON body.
    pub fn json(status: u16, body: &impl Serialize) -> Self {
        let body = serde_json::to_vec(body).unwrap_or_default();
        let headers = vec![("Content-Type", "application/json".to_owned())];
        Self::Answer { status, headers, body }
    }

    /// An error response in Leasehold's format, with the problem's status.
    #[must_use]
    pub fn problem(problem: &Problem<'_>) -> Self {
        Self::json(problem.status, problem)
    }

    /// An error response with this status and error code, and a placeholder as its text.
    #[must_use]
    pub fn code(status: u16, code: Code) -> Self {
        Self::problem(&Problem::new(status, code, "as the test wants it"))
    }

    /// Adds a header. It has no effect on a reply that is neither an answer nor a stream.
    #[must_use]
    pub fn with(mut self, name: &'static str, value: impl Into<String>) -> Self {
        if let Self::Answer { headers, .. } | Self::Stream { headers, .. } = &mut self {
            headers.push((name, value.into()));
        }
        self
    }

    /// A [`Reply::Stream`] without further headers.
    #[must_use]
    pub fn stream(pieces: mpsc::UnboundedReceiver<Vec<u8>>) -> Self {
        Self::Stream { headers: Vec::new(), pieces }
    }

    /// A response that grants the acquire in `received`, with this token and validity.
    #[must_use]
    pub fn grant(received: &Received, token: u64, valid_for_ms: u64) -> Self {
        let asked = received.json();
        let text = |name: &str| asked[name].as_str().unwrap_or_default().to_owned();
        let mode = serde_json::from_value(asked["mode"].clone()).unwrap_or_default();
        let lease_id = HexId(token.into());
        let mut grant =
            Grant::new(text("resource"), token, lease_id, text("client_id"), mode, Time(0));
        grant.ttl_ms = asked["ttl_ms"].as_u64().unwrap_or(valid_for_ms);
        grant.expires_in_ms = valid_for_ms;
        grant.valid_for_ms = valid_for_ms;
        Self::json(200, &grant)
    }

    /// A response that confirms a renewal, with this validity.
    #[must_use]
    pub fn renewed(valid_for_ms: u64) -> Self {
        Self::json(200, &Renewed::new(valid_for_ms, valid_for_ms))
    }

    /// The bytes that a [`Reply::Answer`] sends. Any other reply gives no bytes.
    #[must_use]
    pub fn wire(&self) -> Vec<u8> {
        let Self::Answer { status, headers, body } = self else { return Vec::new() };
        let mut head = format!("HTTP/1.1 {status} X\r\nContent-Length: {}\r\n", body.len());
        for (name, value) in headers {
            head.push_str(&format!("{name}: {value}\r\n"));
        }
        head.push_str("\r\n");
        [head.into_bytes(), body.clone()].concat()
    }

    /// A reply that sends only the first `bytes` bytes of this answer, and then closes the
    /// connection.
    #[must_use]
    pub fn cut(&self, bytes: usize) -> Self {
        let mut wire = self.wire();
        wire.truncate(bytes);
        Self::Bytes(wire)
    }
}

type Handler = Box<dyn FnMut(&Received) -> Reply + Send>;

struct Shared {
    handler: Mutex<Handler>,
    received: watch::Sender<Vec<Received>>,
}

/// A scripted server on a free local port. It stops when it is dropped.
pub struct Fake {
    addr: SocketAddr,
    shared: Arc<Shared>,
    task: AbortHandle,
}

impl fmt::Debug for Fake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Fake").field("addr", &self.addr).finish_non_exhaustive()
    }
}

impl Fake {
    /// Listens on a free port and replies with `handler`.
    pub async fn start(
        handler: impl FnMut(&Received) -> Reply + Send + 'static,
    ) -> io::Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let addr = listener.local_addr()?;
        let shared = Arc::new(Shared {
            handler: Mutex::new(Box::new(handler)),
            received: watch::Sender::new(Vec::new()),
        });
        let task = tokio::spawn(accept(listener, Arc::clone(&shared))).abort_handle();
        Ok(Self { addr, shared, task })
    }

    /// The server's base URL, to give to a client.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://{}", self.addr)
    }

    /// The requests so far.
    #[must_use]
    pub fn received(&self) -> Vec<Received> {
        self.shared.received.borrow().clone()
    }

    /// Waits until `enough` returns true for the requests so far, and returns them. Panics after a
    /// minute.
    pub async fn until(&self, enough: impl Fn(&[Received]) -> bool) -> Vec<Received> {
        let mut received = self.shared.received.subscribe();
        match timeout(TIMEOUT, received.wait_for(|received| enough(received))).await {
            Ok(seen) => seen.map(|received| received.clone()).unwrap_or_default(),
            Err(_) => panic!("not enough came: {:#?}", self.received()),
        }
    }
}

impl Drop for Fake {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// A port that refuses connections, like that of a server that is down. It is bound without
/// listening, so that no other test can take it.
#[derive(Debug)]
pub struct Closed {
    socket: TcpSocket,
}

impl Closed {
    /// Reserves a free port.
    pub fn new() -> io::Result<Self> {
        let socket = TcpSocket::new_v4()?;
        socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
        Ok(Self { socket })
    }

    /// The port's URL, to give to a client.
    pub fn url(&self) -> io::Result<String> {
        Ok(format!("http://{}", self.socket.local_addr()?))
    }
}

async fn accept(listener: TcpListener, shared: Arc<Shared>) {
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        // A client may disconnect at any time, so the errors of a connection are ignored.
        let shared = Arc::clone(&shared);
        connections.spawn(async move { serve(stream, &shared).await.is_ok() });
    }
}

async fn serve(mut stream: TcpStream, shared: &Shared) -> io::Result<()> {
    let mut unread = Vec::new();
    while let Some(received) = next(&mut stream, &mut unread).await? {
        let reply = (shared.handler.lock())(&received);
        shared.received.send_modify(|all| all.push(received));
        if !send(&mut stream, reply).await? {
            break;
        }
    }
    Ok(())
}

/// Acts on a reply. Returns whether the connection stays open for another request.
async fn send(stream: &mut TcpStream, mut reply: Reply) -> io::Result<bool> {
    loop {
        match reply {
            Reply::Answer { .. } => {
                stream.write_all(&reply.wire()).await?;
                return Ok(true);
            }
            Reply::Bytes(bytes) => {
                stream.write_all(&bytes).await?;
                return Ok(false);
            }
            Reply::Silence => {
                // Ends when the client gives up.
                let mut rest = Vec::new();
                stream.read_to_end(&mut rest).await?;
                return Ok(false);
            }
            Reply::Later(later) => reply = later.await,
            Reply::Stream { headers, pieces } => {
                stream_out(stream, headers, pieces).await?;
                return Ok(false);
            }
        }
    }
}

async fn stream_out(
    stream: &mut TcpStream,
    headers: Vec<(&'static str, String)>,
    mut pieces: mpsc::UnboundedReceiver<Vec<u8>>,
) -> io::Result<()> {
    let mut head =
        "HTTP/1.1 200 X\r\nContent-Type: text/event-stream\r\nConnection: close\r\n".to_owned();
    for (name, value) in headers {
        head.push_str(&format!("{name}: {value}\r\n"));
    }
    head.push_str("\r\n");
    stream.write_all(head.as_bytes()).await?;
    while let Some(piece) = pieces.recv().await {
        stream.write_all(&piece).await?;
    }
    Ok(())
}

/// Reads one request; `None` at the end of the connection.
async fn next(stream: &mut TcpStream, unread: &mut Vec<u8>) -> io::Result<Option<Received>> {
    let head_end = loop {
        if let Some(at) = unread.windows(4).position(|four| four == b"\r\n\r\n") {
            break at + 4;
        }
        if stream.read_buf(unread).await? == 0 {
            return Ok(None);
        }
    };
    let head: Vec<u8> = unread.drain(..head_end).collect();
    let mut received = head_of(&String::from_utf8_lossy(&head));
    let length = received.header("content-length").and_then(|length| length.parse().ok());
    let length = length.unwrap_or(0);
    while unread.len() < length {
        if stream.read_buf(unread).await? == 0 {
            return Ok(None);
        }
    }
    received.body = unread.drain(..length).collect();
    Ok(Some(received))
}

fn head_of(head: &str) -> Received {
    let mut lines = head.split("\r\n");
    let mut first = lines.next().unwrap_or_default().split(' ');
    let mut word = || first.next().unwrap_or_default().to_owned();
    let (method, target) = (word(), word());
    let header = |line: &str| {
        let (name, value) = line.split_once(':')?;
        Some((name.to_ascii_lowercase(), value.trim().to_owned()))
    };
    Received { method, target, headers: lines.filter_map(header).collect(), body: Vec::new() }
}
