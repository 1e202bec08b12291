//! What this node has last measured of the network between the members.

use std::time::Duration;

#[derive(Debug, Clone, Default)]
pub(crate) struct NetworkState {
    /// The time in which the nearest quorum of voters answers a ping. `None` while no quorum
    /// answers.
    pub(crate) round_trip: Option<Duration>,
    /// Why the DNS lookup of some member's host name fails or is slow, if it does.
    pub(crate) dns_fault: Option<String>,
    /// For how long this node, as the leader, has had entries to commit without committing any.
    pub(crate) stalled_ms: u64,
}

pub(crate) type SharedNetworkState = std::sync::Arc<parking_lot::Mutex<NetworkState>>;
