//! What every member does with its peers: transport, forwarding, votes, staleness and status.
//!
//! These rules hold between nodes:
//!
//! 1. A term has at most one leader, and a node that has stopped leading never leads that term
//!    again (`leader::leadership`). So the term alone tells whether a decision that a leader took
//!    from its memory, such as an expiry, is still valid.
//! 2. A leader steps down if no quorum has answered it for twice the longest election timeout. A
//!    process that was frozen first gets time to receive its pending messages. openraft has no call
//!    to step down, so the leader votes for another member in the next term.
//! 3. A follower reports that it knows no leader once the leader has been silent for so long that
//!    an election may have started (`replica`). After the time of two elections without contact,
//!    the node ends its clients' watches. The bound that it reports on the staleness of its state
//!    assumes nothing about network delay (`peers::append_age`).
//! 4. Before it answers a renewal or a linearizable read, a leader checks that it still leads: a
//!    quorum must answer a message that was sent after the request arrived (`confirm`).
//! 5. Only members of the newest membership may forward requests, and ask the leader which log
//!    index a read must wait for (`peers::identity`). Any node of the same cluster may send Raft
//!    messages, because a node that was away may not know a new member yet.
//! 6. A leader pauses its proposals before it transfers the leadership (`leader::succession`). If
//!    the target does not take over within the time of an election, the leader steps down, because
//!    openraft refuses all new entries once a transfer has begun.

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
