//! Chooses and reserves the TCP ports of the demo's nodes. Each node must be told its peers' ports,
//! so they are chosen before any node starts.

use crate::platform;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use tokio::net::TcpSocket;

pub(super) struct Port {
    pub(super) address: SocketAddr,
    /// A socket that is bound to the port but never listens. While the node is down, it keeps the
    /// kernel from giving the port to another connection. It is `None` on systems where it would
    /// keep the node from listening too.
    _reservation: Option<TcpSocket>,
}

impl Port {
    /// Reserves `wanted`, or a free port if its port is 0. Fails if another program listens there.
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
