//! socket2 has neither option here. Keepalive probes and the write time-out still end a connection.

use socket2::Socket;
use std::io;
use std::time::Duration;

/// Without this bound, a very slow reader can be taken for one that has stopped.
pub(crate) fn limit_unsent(_socket: &Socket, _bytes: u32) -> io::Result<()> {
    Ok(())
}

/// A client that dies with data unacknowledged is noticed when the kernel stops retransmitting.
pub(crate) fn set_user_timeout(_socket: &Socket, _timeout: Duration) -> io::Result<()> {
    Ok(())
}
