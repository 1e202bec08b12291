//! One node of Leasehold: the replicated log, its storage, and the leader's clock.
//!
//! Only this crate uses openraft (Raft) and redb (an embedded database), and neither appears in its
//! public API. Each layer in the table imports only those below it. The exception is [`Granted`],
//! which holds a guard from `verbs`.
//!
//! A *verb* is an operation such as acquire, renew or release. The *command version* is the format
//! of log entries that all members of a cluster understand.
//!
//! | layer | holds |
//! | --- | --- |
//! | `verbs`, [`backup`] | the operations of a [`Node`] |
//! | `node` | the handle, its start, and the checks that verbs share |
//! | `membership` | bootstrap, and changes of the members and their addresses |
//! | `leader` | proposals, deadlines, waiters, the command version |
//! | `cluster` | the local Raft replica, peers, elections, confirming the leader |
//! | `storage` | the Raft log, snapshots, the history, the journal's file |
//! | `codec` | every byte that is stored or sent to a peer |
//! | `platform` | the calls that differ between Linux and other systems |
//! | other root files | shared types, settings, the cluster keys, metrics, clocks and tasks |

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests drive the real clock"))]

pub mod answer;
pub mod backup;
mod change;
mod cluster;
mod cluster_id;
mod coalesce;
mod codec;
mod config;
mod forwarded;
mod keys;
mod leader;
mod log_end;
mod membership;
mod memory;
mod metrics;
mod node;
mod platform;
mod previous_reader;
mod quorum;
mod runtime;
mod stale;
mod status;
mod storage;
mod team;
mod token_floor;
mod token_jump;
mod types;
mod verbs;

pub use answer::*;
pub use change::{Change, ChangeKind, Named, WatchFilter, action_name};
pub use cluster::membership_state::Removed;
pub use cluster::peers::ask_to_join;
pub use cluster::reporter::{REPORT_BYTES_MAX, Topic};
pub use cluster::start_error::{StartError, WHICH_IS_REAL};
pub use cluster::status::{ClusterView, NodeRole, NodeView};
pub use config::{AskUrl, NodeAtUrl, NodeConfig, PeerConfig, Timing};
pub use forwarded::{AnswerForwarded, Forwarded, ForwardedAnswer, Priority};
pub use keys::ClusterKeys;
pub use leader::groups::group_of;
pub use leader::succession::{Lacks, PolicyLacks, TransferError};
pub use membership::MembershipError;
pub use membership::relocation::ConfirmedMove;
pub use membership::rivals::{OtherCluster, Surroundings};
pub use memory::{MemoryLevel, MemoryMeter};
pub use metrics::{EndedWait, Ending, LogStage, Metrics};
pub use node::Node;
pub use previous_reader::{FindReaders, PreviousReader};
pub use runtime::dates::{date_of, stamp_of};
pub use runtime::polling::allow_polling;
pub use runtime::record_clock::{ClockJump, JumpEffect};
pub use stale::{LostLease, StaleObserver, StaleUse};
pub use status::{NetworkStatus, NodeStatus, RaftState};
pub use storage::fatal::StorageFault;
pub use storage::history::FeedCursor;
pub use storage::journal_file::{
    JournalFault, JournalFile, JournalKey, JournalRows, JournalVisitor,
};
pub use storage::open::{DATA_FORMAT, OpenError};
pub use team::{Portion, Team, TeamQuota};
pub use token_floor::TokenFloor;
pub use token_jump::TokenJump;
pub use types::Outdated;
pub use verbs::administer::{AuditEntry, ForceReleased, Operator};
pub use verbs::batch::{Operated, Operation};
pub use verbs::catalog::{AUTH_REQUIRED_KEY, CREDENTIAL_KEYS, CatalogAudit};
pub use verbs::change_catalog::{CatalogLock, CatalogWrites};
pub use verbs::feed::{FeedItem, FeedPage};
pub use verbs::grants::{GrantSeen, GrantsFilter, NoGrant};
pub use verbs::lists::{
    ClientStatus, ClientsFilter, LeasesFilter, LockState, LockSummary, LocksFilter,
};
pub use verbs::load::{Load, Room};
pub use verbs::oldest::{LongestHeld, OldestGrant};
pub use verbs::renew::NewTtl;
pub use verbs::retention::Retention;
pub use verbs::review::{Approved, WaitEnd, WaitReviewer};
pub use verbs::search::GrantMatches;
pub use verbs::stats::{ClockSigns, Stats, Usage};
pub use verbs::watch::{Watch, Watched};
pub use verbs::why::WhyStatus;

type Raft = openraft::Raft<types::TypeConfig, storage::state::StateMachine>;
