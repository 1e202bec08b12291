//! Listening sockets, and the options of accepted ones.

use crate::platform;
use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::AsRawFd as _;
use std::time::Duration;

/// Connections that the kernel holds until a worker takes them.
const BACKLOG: i32 = 1_024;

/// Detects a dead client after about 11 s of silence.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(5);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);
const KEEPALIVE_PROBES: u32 = 3;
/// Detects a dead client while sent data is unacknowledged.
const UNACKNOWLEDGED_MAX: Duration = Duration::from_secs(10);
/// The kernel takes no longer time-out.
const USER_TIMEOUT_MAX: Duration = Duration::from_millis(i32::MAX as u64);
/// Unsent bytes that the kernel holds for a client. Without this bound it takes megabytes and asks
/// for more only after a large part has left, so a slow reader looks like one that has stopped.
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

/// Ends after the listener is dropped. Nothing else shows that actix's accepting thread has died.
/// Without `/proc` it never ends.
pub(crate) fn closed(listener: &TcpListener) -> impl Future<Output = ()> + use<> {
    let path = format!("/proc/self/fd/{}", listener.as_raw_fd());
    let socket = std::fs::read_link(&path).ok();
    async move {
        while std::fs::read_link(&path).ok() == socket {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    }
}

/// Sets the options that detect a dead client, whose ticket must leave the queue.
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

/// Lets the client take nothing for `pause`, and at least for [`UNACKNOWLEDGED_MAX`].
///
/// `TCP_USER_TIMEOUT` also runs while a live client's window is full, and it overrides the number
/// of keepalive probes. So it has to be long during a large answer, and short during a wait.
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
