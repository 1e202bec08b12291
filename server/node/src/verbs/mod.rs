//! The *verbs*: the operations that clients, operators and the higher layers ask of a node. Each
//! file adds methods to `Node`.
//!
//! A verb that changes the state checks its request, proposes a command to Raft, and waits for the
//! outcome. A verb that reads normally first has a quorum confirm that this node's state is
//! current. The files `admit`, `pending`, `holding`, `holders` and `review` are parts of `acquire`.

pub(crate) mod acquire;
pub(crate) mod administer;
mod admit;
pub(crate) mod batch;
pub(crate) mod catalog;
pub(crate) mod change_catalog;
pub(crate) mod cluster;
pub(crate) mod feed;
pub(crate) mod grants;
mod holders;
mod holding;
pub(crate) mod jobs;
pub(crate) mod lease;
pub(crate) mod lists;
pub(crate) mod load;
mod observe;
pub(crate) mod oldest;
pub(crate) mod pending;
pub(crate) mod read;
pub(crate) mod release;
pub(crate) mod renew;
pub(crate) mod retention;
pub(crate) mod review;
mod scopes;
pub(crate) mod search;
pub(crate) mod stats;
mod teams;
mod token_jump;
pub(crate) mod watch;
pub(crate) mod why;
