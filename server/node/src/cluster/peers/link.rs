//! The byte stream that carries the frames between two peers.
//!
//! The stream uses TLS if the node has a *cluster key*, the shared secret with which nodes
//! authenticate each other. It fails as soon as the other end's key is removed from the key file,
//! even on a connection that is already open.

use super::{HANDSHAKE_WITHIN, framed};
use crate::keys::{ClusterKeys, JOIN};
use crate::platform;
use crate::runtime;
use bytes::Bytes;
use futures_util::{SinkExt as _, StreamExt as _};
use leasehold_util::reload::Reloaded;
use leasehold_util::tls::{self, Stream};
use rustix::net::sockopt;
use rustls::ClientConfig;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

pub(crate) type Keys = Option<Arc<Reloaded<ClusterKeys>>>;

/// The idle time before TCP sends keepalive probes, and the interval between them. The listener
/// accepts only a limited number of connections. Without the probes, a caller that has vanished
/// without closing its connection would occupy one of them for ever.
const KEEPALIVE: Duration = Duration::from_secs(5);
/// How long sent data or a keepalive probe may stay unacknowledged before the kernel closes an
/// accepted connection (`TCP_USER_TIMEOUT`).
///
/// The kernel sends no keepalive probes while it is retransmitting a response, and by default it
/// retransmits for a quarter of an hour. Behind a firewall that often forgets connections, the dead
/// connections would reach the listener's limit in that time, and the node would refuse its own
/// members.
const UNACKNOWLEDGED_MS_MAX: u32 = 20_000;

const OTHER_KEY: &str =
    "cluster key mismatch: the first key in one node's --cluster-key-file is not in the other's";

#[derive(Debug)]
pub(crate) struct Link {
    stream: Stream,
    keys: Keys,
    /// The version of the cluster keys against which the other end was last checked. When the key
    /// file is reloaded, the version changes, and the check is repeated.
    checked: Option<u64>,
}

impl From<TcpStream> for Link {
    fn from(socket: TcpStream) -> Self {
        Self { stream: Stream::Plain(socket), keys: None, checked: None }
    }
}

impl Link {
    pub(super) async fn secure(socket: TcpStream, keys: &Keys) -> io::Result<Self> {
        let config = keys.as_ref().and_then(|keys| keys.get().client.clone());
        Self::secure_with(socket, keys, config).await
    }

    async fn secure_with(
        socket: TcpStream,
        keys: &Keys,
        config: Option<Arc<ClientConfig>>,
    ) -> io::Result<Self> {
        socket.set_nodelay(true)?;
        let Some(config) = config else { return Ok(Self { keys: keys.clone(), ..socket.into() }) };
        let name = socket.peer_addr()?.ip().into();
        let stream = Box::pin(TlsConnector::from(config).connect(name, socket)).await;
        let stream = stream.map_err(|error| match tls::error_in(&error) {
            Some(_) => explain(error),
            None => io::Error::new(
                io::ErrorKind::PermissionDenied,
                format!(
                    "the TLS handshake with the peer failed ({error}): check that the peer is \
                     running and has a --cluster-key-file"
                ),
            ),
        })?;
        Ok(Self { stream: Stream::Tls(Box::new(stream.into())), keys: keys.clone(), checked: None })
    }

    /// Accepts a connection from a peer. A caller without a key gets a link too, so that it can be
    /// told why it is refused. So check [`Link::is_accepted`] before trusting the link.
    pub(super) async fn accept(socket: TcpStream, keys: &Keys) -> io::Result<Self> {
        socket.set_nodelay(true)?;
        sockopt::set_socket_keepalive(&socket, true)?;
        sockopt::set_tcp_keepidle(&socket, KEEPALIVE)?;
        sockopt::set_tcp_keepintvl(&socket, KEEPALIVE)?;
        // Ignore a failure. In a sandbox that does not support this socket option, the node would
        // otherwise refuse every peer.
        _ = platform::set_user_timeout(&socket, UNACKNOWLEDGED_MS_MAX);
        let Some(current) = keys else { return Ok(socket.into()) };
        let (checked, now) = (Some(current.version()), current.get());
        let stream = Stream::accept(socket, Arc::clone(&now.server)).await.map_err(explain)?;
        Ok(Self { stream, keys: keys.clone(), checked })
    }

    pub(super) fn is_accepted(&self) -> bool {
        self.keys.as_ref().is_none_or(|keys| keys.get().accepts(&self.stream))
    }

    pub(super) fn asks_to_join(&self) -> bool {
        self.stream.tls().is_some_and(|tls| tls.alpn_protocol() == Some(JOIN))
    }

    /// Returns the stream for one read or write. Fails if the other end's key has been removed from
    /// the key file since the last check.
    fn open(self: Pin<&mut Self>) -> io::Result<Pin<&mut Stream>> {
        let this = self.get_mut();
        let version = this.keys.as_ref().map(|keys| keys.version());
        if version != this.checked && !this.is_accepted() {
            return Err(io::Error::new(io::ErrorKind::PermissionDenied, OTHER_KEY));
        }
        this.checked = version;
        Ok(Pin::new(&mut this.stream))
    }
}

/// Logs a problem with cluster keys, at most once in ten seconds. The problem recurs with every
/// connection attempt, and a stranger must not be able to flood the log.
pub(super) fn warn(what: std::fmt::Arguments<'_>) {
    static NEXT: parking_lot::Mutex<Option<Instant>> = parking_lot::Mutex::new(None);
    let (mut next, now) = (NEXT.lock(), runtime::now());
    if next.is_none_or(|next| next <= now) {
        *next = Some(now + Duration::from_secs(10));
        tracing::warn!("{what}");
    }
}

fn explain(error: io::Error) -> io::Error {
    use rustls::{AlertDescription::UnknownCA, Error};
    match tls::error_in(&error) {
        Some(Error::InvalidCertificate(_) | Error::AlertReceived(UnknownCA)) => {
            io::Error::new(io::ErrorKind::PermissionDenied, OTHER_KEY)
        }
        _ => error,
    }
}

impl AsyncRead for Link {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        into: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.open()?.poll_read(cx, into).map_err(explain)
    }
}

impl AsyncWrite for Link {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.open()?.poll_write(cx, bytes)
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.open()?.poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.open()?.poll_shutdown(cx)
    }
}

/// Sends the body of `POST /v1/cluster/add` to the peer port of a member, and returns the body of
/// its answer. The cluster key is the credential.
pub async fn ask_to_join(address: &str, keys: &Keys, body: Bytes) -> io::Result<Bytes> {
    let config = keys.as_ref().and_then(|keys| keys.get().client.clone());
    let config = config.ok_or_else(|| {
        io::Error::other(
            "the first entry of --cluster-key-file must be a cluster key to join through the peer \
             port",
        )
    })?;
    let mut config = ClientConfig::clone(&config);
    config.alpn_protocols = vec![JOIN.to_vec()];
    let exchange = async {
        let socket = TcpStream::connect(address).await?;
        let mut frames = framed(Link::secure_with(socket, keys, Some(Arc::new(config))).await?);
        frames.send(body).await?;
        Ok(frames.next().await.ok_or(io::ErrorKind::UnexpectedEof)??.freeze())
    };
    let answer = runtime::timeout_at(runtime::now() + 3 * HANDSHAKE_WITHIN, exchange).await;
    answer.ok_or(io::ErrorKind::TimedOut)?
}
