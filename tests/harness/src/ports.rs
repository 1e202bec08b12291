//! Free loopback ports.

use std::net::{SocketAddr, TcpListener};

/// Addresses that were free a moment ago. They are below the ephemeral range, so no outgoing
/// connection takes one before the server binds it.
pub fn free_ports(count: u64) -> Vec<SocketAddr> {
    let free = || {
        let tried = (0..1_000).map(|_| fastrand::u16(20_000..32_000));
        let mut bound = tried.filter_map(|port| TcpListener::bind(("127.0.0.1", port)).ok());
        bound.next().expect("a free port")
    };
    let held: Vec<TcpListener> = (0..count).map(|_| free()).collect();
    held.iter().map(|port| port.local_addr().expect("it is bound")).collect()
}

pub(crate) fn free_port() -> u16 {
    free_ports(1)[0].port()
}
