//! Stands in for etcd's client in a build without it, so that `compare` still measures the other peers.

use std::net::SocketAddr;

pub(crate) const TRANSACTION_MAX: usize = 128;

pub(crate) async fn leader(_members: &[SocketAddr]) -> anyhow::Result<SocketAddr> {
    anyhow::bail!(crate::WITHOUT_ETCD)
}
