//! What every member does with its peers: transport, forwarding, votes, staleness and status.

pub(crate) mod confirm;
pub(crate) mod digests;
pub(crate) mod failover;
pub(crate) mod follower_reads;
pub(crate) mod membership_state;
pub(crate) mod network_state;
pub(crate) mod peers;
pub(crate) mod replica;
pub(crate) mod reporter;
pub(crate) mod reports;
pub(crate) mod staleness;
pub(crate) mod start_error;
pub(crate) mod status;
pub(crate) mod vote_guard;
pub(crate) mod witness;
