//! What only the leader does: proposals, lease deadlines, waiting requests.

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
