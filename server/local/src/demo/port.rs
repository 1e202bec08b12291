//! The ports of the nodes, which must be known before the nodes start.

use crate::platform;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use tokio::net::TcpSocket;

pub(super) struct Port {
    pub(super) address: SocketAddr,
    /// A bound socket that never listens. It keeps other connections off the port while its node is
    /// down.
    _reservation: Option<TcpSocket>,
}

impl Port {
    /// Fails if another program listens there.
    pub(super) fn reserve(wanted: SocketAddr) -> io::Result<Self> {
        let socket = if wanted.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
        socket.set_reuseaddr(true)?;
        socket.bind(wanted)?;
        let address = socket.local_addr()?;
        Ok(Self { address, _reservation: platform::CAN_RESERVE_PORTS.then_some(socket) })
    }

    pub(super) fn any() -> io::Result<Self> {
        Self::reserve(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))
    }
}
