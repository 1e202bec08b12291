//! Sets the two TCP socket options that the server uses only on Linux.

use socket2::Socket;
use std::io;
use std::time::Duration;

/// Sets `TCP_NOTSENT_LOWAT`, which limits the unsent bytes that the kernel buffers for the socket.
pub(crate) fn limit_unsent(socket: &Socket, bytes: u32) -> io::Result<()> {
    socket.set_tcp_notsent_lowat(bytes)
}

/// Sets `TCP_USER_TIMEOUT`: the kernel closes the connection if sent data stays unacknowledged for
/// this long.
pub(crate) fn set_user_timeout(socket: &Socket, timeout: Duration) -> io::Result<()> {
    socket.set_tcp_user_timeout(Some(timeout))
}
