//! Loopback ports that no other process can take from a test.
//!
//! A port is reserved by a socket that is bound with `SO_REUSEADDR` and never listens. Linux gives
//! such a port to no outgoing connection and to no bind of port 0, but a server that names the port
//! can listen on it. While no server does, connections to it are refused.

use std::cell::RefCell;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use socket2::{Domain, Socket, Type};

thread_local! {
    /// Each test has its own thread, so its reservations end with it.
    static RESERVED: RefCell<Vec<Socket>> = const { RefCell::new(Vec::new()) };
}

/// Addresses that stay reserved until the calling thread ends, also while their server restarts.
pub fn free_ports(count: u64) -> Vec<SocketAddr> {
    (0..count).map(|_| reserve().expect("a free port")).collect()
}

pub(crate) fn free_port() -> u16 {
    free_ports(1)[0].port()
}

fn reserve() -> io::Result<SocketAddr> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    socket.set_reuse_address(true)?;
    socket.bind(&SocketAddr::from((Ipv4Addr::LOCALHOST, 0)).into())?;
    let address = socket.local_addr()?.as_socket().expect("it is an IP socket");
    RESERVED.with_borrow_mut(|reserved| reserved.push(socket));
    Ok(address)
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn a_port_stays_reserved_after_its_server_has_stopped() {
        let address = free_ports(1)[0];
        drop(TcpListener::bind(address).expect("the server can listen"));

        let stranger = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
        let taken = stranger.bind(&address.into()).expect_err("it is reserved");
        assert_eq!(taken.kind(), io::ErrorKind::AddrInUse);
        let refused = TcpStream::connect(address).expect_err("nobody listens");
        assert_eq!(refused.kind(), io::ErrorKind::ConnectionRefused);
    }
}
