//! What only the leader does: it proposes commands to Raft, keeps the deadlines of leases, and
//! answers the requests that wait for a lock.
//!
//! Start with `batcher`, which groups commands into log entries, and `hub`, the leader's memory of
//! deadlines and waiting requests. `leadership` starts and stops this work as the node's role
//! changes, and `lease_timer` drives all that is periodic.

pub(crate) mod batcher;
pub(crate) mod chores;
pub(crate) mod command_version;
pub(crate) mod due_commands;
pub(crate) mod gauges;
pub(crate) mod groups;
pub(crate) mod hub;
pub(crate) mod leadership;
pub(crate) mod lease_timer;
pub(crate) mod prerequisites;
pub(crate) mod propose;
pub(crate) mod quota;
pub(crate) mod refusals;
pub(crate) mod retention;
pub(crate) mod standstill;
pub(crate) mod succession;
pub(crate) mod takeover;
pub(crate) mod teams;
