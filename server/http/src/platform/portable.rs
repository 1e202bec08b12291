//! Stand-ins for two TCP socket options that the crate `socket2` does not offer on systems such as
//! macOS. They do nothing. Keepalive probes and the server's write timeout still end the connection
//! of a dead client.

use socket2::Socket;
use std::io;
use std::time::Duration;

/// On Linux, this limits the unsent bytes that the kernel buffers. Without that limit, a very slow
/// reader can hit the write timeout like one that has stopped.
pub(crate) fn limit_unsent(_socket: &Socket, _bytes: u32) -> io::Result<()> {
    Ok(())
}

/// On Linux, this sets a timeout for unacknowledged data. Without it, a client that dies with data
/// unacknowledged is noticed only when the kernel gives up retransmitting.
pub(crate) fn set_user_timeout(_socket: &Socket, _timeout: Duration) -> io::Result<()> {
    Ok(())
}
