//! What every member does with its peers: transport, forwarding, votes, staleness and status.
//!
//! These rules hold between nodes:
//!
//! 1. A term has at most one leader, which never resumes it (`leader::leadership`). So the term tells
//!    whether a decision from memory still counts.
//! 2. A leader steps down after two upper election timeouts without a quorum. Time in which it did not
//!    run does not count. openraft has no call for this, so it votes for another member in the next term.
//! 3. A node stops naming a leader once an election may have started (`replica`), and ends its watches
//!    after two elections. Its staleness assumes nothing about network delay (`peers::append_age`).
//! 4. Only a quorum's answer to a later message confirms a leader (`confirm`).
//! 5. Only members of the newest membership may forward and read (`peers::identity`). Any node of the
//!    same cluster may send Raft messages, because a node that was away may not know a new member yet.
//! 6. Leadership is transferred with nothing in flight (`leader::succession`). If the target does not take
//!    over within an election, the leader steps down, because openraft would keep refusing entries.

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
