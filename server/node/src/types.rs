//! The types with which this crate instantiates openraft, the Raft library, and short aliases for
//! openraft's generic types. The content of a log entry is a [`Batch`] of commands.

use leasehold_core::Command;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::Arc;

/// The types that openraft is generic over.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TypeConfig;

// This is written by hand, because openraft's macro for it does not accept a custom `Responder`.
impl openraft::RaftTypeConfig for TypeConfig {
    type D = Arc<Batch>;
    type R = Reply;
    type NodeId = u64;
    type Node = Member;
    type Term = u64;
    /// Standard Raft: a term has one leader, so a term identifies the leader of a decision.
    type LeaderId = openraft::impls::leader_id_std::LeaderId<u64, u64>;
    type Vote = openraft::impls::Vote<Self::LeaderId>;
    type Membership = Membership;
    type MembershipEdit = openraft::ChangeMembers<u64, Member>;
    type Payload = openraft::EntryPayload<Self::D, Membership>;
    type Entry =
        openraft::Entry<<Self::LeaderId as openraft::vote::RaftLeaderId>::Committed, Self::Payload>;
    type Responder<T>
        = CallBack<T>
    where
        T: openraft::OptionalSend + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: openraft::OptionalSend + 'static;
    type AsyncRuntime = crate::runtime::for_raft::RaftRuntime;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

/// The callback through which Raft delivers the result of a write. With a channel instead, each
/// batch would cost a task and a wake-up.
pub(crate) struct CallBack<T>(Box<dyn FnOnce(T) + Send>);

impl<T> CallBack<T> {
    pub(crate) fn new(call: impl FnOnce(T) + Send + 'static) -> Self {
        Self(Box::new(call))
    }
}

impl<T: openraft::OptionalSend + 'static> openraft::raft::responder::Responder<TypeConfig, T>
    for CallBack<T>
{
    fn on_complete(self, result: T) {
        (self.0)(result);
    }
}

pub(crate) type Entry = openraft::alias::EntryOf<TypeConfig>;
pub(crate) type Payload = openraft::alias::EntryPayloadOf<TypeConfig>;
pub(crate) type LogId = openraft::alias::LogIdOf<TypeConfig>;
pub(crate) type Vote = openraft::alias::VoteOf<TypeConfig>;
pub(crate) type CommittedLeader = openraft::alias::CommittedLeaderIdOf<TypeConfig>;
pub(crate) type LeaderId = openraft::alias::LeaderIdOf<TypeConfig>;
pub(crate) type Membership = openraft::Membership<u64, Member>;
pub(crate) type StoredMembership = openraft::alias::StoredMembershipOf<TypeConfig>;
pub(crate) type SnapshotMeta = openraft::alias::SnapshotMetaOf<TypeConfig>;
pub(crate) type AppendRequest = openraft::raft::AppendEntriesRequest<TypeConfig>;
pub(crate) type AppendResult = openraft::raft::AppendResult<TypeConfig>;
pub(crate) type VoteRequest = openraft::raft::VoteRequest<TypeConfig>;
pub(crate) type VoteResponse = openraft::raft::VoteResponse<TypeConfig>;
pub(crate) type TransferRequest = openraft::raft::TransferLeaderRequest<TypeConfig>;
pub(crate) type TransferResponse = openraft::raft::TransferLeaderResponse<TypeConfig>;
pub(crate) type TransferRefusal = openraft::raft::TransferLeaderError<TypeConfig>;
pub(crate) type IoFlushed = openraft::storage::IOFlushed<TypeConfig>;
/// Raft's log metrics.
pub(crate) type DataMetrics =
    openraft::alias::WatchReceiverOf<TypeConfig, openraft::metrics::RaftDataMetrics<TypeConfig>>;
pub(crate) type LogState = openraft::LogState<TypeConfig>;

/// One log entry: commands that were proposed together.
///
/// Raft gets it in an `Arc`, because openraft clones every entry for each follower and for
/// applying.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Batch {
    /// A random id of the proposing process, new at every start.
    pub proposer: u64,
    /// Its number among the batches of that proposer.
    pub seq: u64,
    /// The wall clock of the proposer, in milliseconds.
    pub at_ms: u64,
    /// The commands, in order.
    pub commands: Vec<Command>,
}

impl fmt::Display for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "batch {:x}/{} of {}", self.proposer, self.seq, self.commands.len())
    }
}

/// Raft's empty reply. Outcomes reach their requests through [`Sink`](crate::storage::state::Sink).
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(crate) struct Reply;

/// Where a member of the cluster is reached.
/// The order of fields is the encoded format.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Member {
    /// The base address that clients use.
    pub http: String,
    /// The address that other members use.
    pub peer: String,
    /// A random id, created with the log. A node that lost its log gets a new one, so it is never
    /// mistaken for the node that voted.
    #[serde(with = "leasehold_core::stored::be_bytes")]
    pub incarnation: u128,
}

/// A node that is too old for its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error(
    "the log of this cluster may hold commands of version {needs}, but this binary supports \
     command versions only up to {knows}: start a newer release on this node. The node's data is \
     unchanged"
)]
pub struct Outdated {
    /// The command version (format of log entries) that the cluster may use.
    pub needs: u16,
    /// The highest command version that this binary supports.
    pub knows: u16,
}
