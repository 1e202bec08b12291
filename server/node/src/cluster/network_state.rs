//! What this node has last measured of the network between the members.

use std::time::Duration;

#[derive(Debug, Clone, Default)]
pub(crate) struct NetworkState {
    /// The round trip to the nearest quorum, while one answers.
    pub(crate) round_trip: Option<Duration>,
    /// What is wrong with the name of some member.
    pub(crate) dns_fault: Option<String>,
    /// For how long this node has led with entries to commit, and has committed none.
    pub(crate) stalled_ms: u64,
}

pub(crate) type SharedNetworkState = std::sync::Arc<parking_lot::Mutex<NetworkState>>;
