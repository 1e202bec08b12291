//! One node of Leasehold: the replicated log, its storage, and the leader's clock.
//!
//! The one crate that names openraft and redb. Nothing of theirs is in its public face.
//!
//! | file | holds |
//! | --- | --- |
//! | [`Node`] (`node`) | the handle; `acquire`, `renew`, `release`, `lease`, `batch`, `administer`: one verb a file |
//! | `read`, `grants`, `watch` | what readers ask: how it is, how it was, what happens |
//! | `lists`, `why` | pages of locks, leases and clients; why somebody waits |
//! | `stats` | the node in numbers |
//! | [`Change`] (`change`) | what watchers are told |
//! | `found`, [`Removed`] (`place`) | how a node gets its place in a cluster, and loses it |
//! | `membership` | members come and go |
//! | [`ClusterView`] (`status`) | how the nodes of a cluster are |
//! | `propose`, `batcher` | commands gather into log entries; who goes first; into Raft |
//! | `hub` | the leader's memory: deadlines, sleeping requests, things due |
//! | `keeper` | the task that proposes what is due, and measures outages |
//! | [`backup`] | backups, and new clusters from them |
//! | [`Forwarded`] (`forward`), `peers` | what is passed on to the leader; the way to other nodes |
//! | `follower_reads` | linearizable reads on a node that does not lead |
//! | `level` | which commands the log may hold while members run different releases |
//! | `digests` | whether the nodes have the same state |
//! | `rounds` | work that is done once for all who asked before it began |
//! | `confirm`, `leadership` | the quorum's word; gaining and losing leadership |
//! | [`TransferError`] (`transfer`) | handing leadership over |
//! | `contact` | how lately this node was in touch with the others |
//! | `log`, `state`, `history`, `open` | redb: the Raft log, snapshots, ended grants |
//! | `quota` | the bound on the grants and leases of one client |
//! | `reserve` | disk space that is kept for what frees locks |
//! | `codec` | every stored byte, versioned and pinned |
//! | `runtime` | the seam to clock, timers, tasks and randomness |

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests drive the real clock"))]

pub mod answer;
pub mod backup;
mod change;
mod cluster;
mod coalesce;
mod codec;
mod config;
mod forwarded;
mod leader;
mod metrics;
mod node;
mod runtime;
mod status;
mod storage;
mod token_floor;
mod types;
mod verbs;

pub use answer::*;
pub use change::{Change, ChangeKind, Named, WatchFilter, action_name};
pub use cluster::membership::MembershipError;
pub use cluster::membership_state::Removed;
pub use cluster::start_error::StartError;
pub use cluster::status::{ClusterView, NodeRole, NodeView};
pub use config::{NodeConfig, PeerConfig, QueueSettings, Timing};
pub use forwarded::{AnswerForwarded, Forwarded, ForwardedAnswer};
pub use leader::transfer::TransferError;
pub use metrics::Metrics;
pub use node::Node;
pub use runtime::record_clock::{ClockJump, JumpEffect};
pub use status::{NodeStatus, RaftState};
pub use storage::fatal::StorageFault;
pub use storage::open::{DATA_FORMAT, OpenError};
pub use token_floor::TokenFloor;
pub use types::Outdated;
pub use verbs::administer::{AuditEntry, ForceReleased, Operator};
pub use verbs::batch::{Operated, Operation};
pub use verbs::grants::{GrantSeen, GrantsFilter, NoGrant};
pub use verbs::lists::{
    ClientStatus, ClientsFilter, LeasesFilter, LockState, LockSummary, LocksFilter,
};
pub use verbs::stats::{Stats, Usage};
pub use verbs::watch::{Watch, Watched};
pub use verbs::why::WhyStatus;

type Raft = openraft::Raft<types::TypeConfig, storage::state::StateMachine>;
