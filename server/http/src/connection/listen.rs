//! Opens the listening sockets, and sets the TCP options of accepted connections.
//!
//! A client that dies while it waits for a lock sends nothing, so only the kernel can notice it.
//! The options make the kernel do so within about 10 s, and the dead waiter then leaves the queue.

use crate::platform;
use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::AsRawFd as _;
use std::time::Duration;

/// Connections that the kernel holds until a worker takes them.
const BACKLOG: i32 = 1_024;

/// The three keepalive settings together detect a dead client after about 11 s of silence.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(5);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
const KEEPALIVE_PROBES: u32 = 3;
/// How long sent data may stay unacknowledged before the client counts as dead. Keepalive probes do
/// not cover this case.
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(10);
/// The largest `TCP_USER_TIMEOUT` that the kernel accepts.
const USER_TIMEOUT_MAX: Duration = Duration::from_millis(i32::MAX as u64);
/// How many unsent bytes the kernel buffers for a client. Without this limit it buffers megabytes,
/// and accepts more only after a large part has been sent. A slow reader would then hit the write
/// timeout like one that has stopped.
const UNSENT_MAX: u32 = 128 << 10;

/// A bound socket. It refuses connections until it listens.
#[derive(Debug)]
pub(crate) struct Bound {
    socket: Socket,
    pub(crate) address: SocketAddr,
}

impl Bound {
    /// Binds `address`. Port 0 takes a free port.
    pub(crate) fn to(address: SocketAddr) -> io::Result<Self> {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
        // A restart must not wait for connections in `TIME_WAIT`.
        socket.set_reuse_address(true)?;
        socket.bind(&address.into())?;
        let bound = socket.local_addr()?;
        Ok(Self { socket, address: bound.as_socket().unwrap_or(address) })
    }

    /// Starts listening. Every call returns a handle of the same socket.
    pub(crate) fn listen(&self) -> io::Result<TcpListener> {
        self.socket.listen(BACKLOG)?;
        self.socket.set_nonblocking(true)?;
        Ok(self.socket.try_clone()?.into())
    }
}

/// A future that completes once `listener` has been closed. Actix's accepting thread owns the
/// listener, and nothing else shows that this thread has died. The future polls the descriptor's
/// link in `/proc`, so on a system without `/proc` it never completes.
pub(crate) fn closed(listener: &TcpListener) -> impl Future<Output = ()> + use<> {
    let path = format!("/proc/self/fd/{}", listener.as_raw_fd());
    let socket = std::fs::read_link(&path).ok();
    async move {
        while std::fs::read_link(&path).ok() == socket {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
}

/// Sets the options of an accepted connection, above all those that detect a dead client.
pub(crate) fn tune<'s>(accepted: impl Into<SockRef<'s>>) -> io::Result<()> {
    let socket: SockRef<'_> = accepted.into();
    let keepalive = TcpKeepalive::new()
        .with_time(KEEPALIVE_IDLE)
        .with_interval(KEEPALIVE_INTERVAL)
        .with_retries(KEEPALIVE_PROBES);
    socket.set_tcp_keepalive(&keepalive)?;
    platform::limit_unsent(&socket, UNSENT_MAX)?;
    allow_pause(&socket, Duration::ZERO)?;
    // Answers are single writes; holding them back to fill a packet only adds latency.
    socket.set_tcp_nodelay(true)
}

/// Sets for how long the client may accept no data before the kernel closes the connection:
/// `pause`, but at least [`UNACKNOWLEDGED_MAX`].
///
/// `TCP_USER_TIMEOUT` also runs while a live client's receive window is full, and it overrides the
/// number of keepalive probes. So it must be long during a large response, or a slow reader would
/// be disconnected. And it must be short while a client waits for a lock, or a dead waiter would
/// stay in the queue.
pub(crate) fn allow_pause(socket: &Socket, pause: Duration) -> io::Result<()> {
    platform::set_user_timeout(socket, pause.clamp(UNACKNOWLEDGED_MAX, USER_TIMEOUT_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    #[tokio::test]
    async fn a_closed_listener_is_noticed_also_if_its_descriptor_is_used_again() {
        let bind = || TcpListener::bind("127.0.0.1:0").expect("a free port");
        let listener = bind();
        let (early, late) = (closed(&listener), closed(&listener));
        assert_eq!(early.now_or_never(), None);
        drop(listener);
        let _next = bind();
        assert_eq!(late.now_or_never(), Some(()));
    }
}
