//! Errors of membership changes, worded for operators.

use crate::cluster::start_error::WHICH_IS_REAL;
use crate::types::TypeConfig;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};

/// Why a membership change failed. Nothing changed, except perhaps with `OutcomeUnknown`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// Only the leader changes members.
    #[error("this node is not the leader{}", leads(leader))]
    NotLeading {
        /// The leader, if known.
        leader: Option<u64>,
    },
    /// This node has no peer address, so no other node could reach it.
    #[error("this node does not listen for peers: start it with `--peer-listen`")]
    Alone,
    /// Another change is in progress.
    #[error(
        "{change} is in progress, and only one membership change can run at a time: try again \
         once it is done"
    )]
    InProgress {
        /// What is being changed.
        change: String,
    },
    /// No member has this id.
    #[error("node {id} is not a member of this cluster")]
    NoSuchNode {
        /// The id.
        id: u64,
    },
    /// The member with this id was removed.
    #[error("node {id} was removed from this cluster; ids cannot be reused")]
    Removed {
        /// The id.
        id: u64,
    },
    /// The new node is unreachable.
    #[error(
        "no node answers at {address}: {cause}. Check that the node is running, and that this is \
         its `--peer-listen` address"
    )]
    Unreachable {
        /// The address.
        address: String,
        /// What went wrong.
        cause: String,
    },
    /// The node at the given address has another id than expected.
    #[error("node {found} answers at {address}, not node {id}")]
    OtherNode {
        /// The address.
        address: String,
        /// The expected id.
        id: u64,
        /// The id that replied.
        found: u64,
    },
    /// The handshake was refused.
    #[error("node {id} at {address} and this cluster cannot connect: {cause}")]
    Unwelcome {
        /// Its address.
        address: String,
        /// Its id.
        id: u64,
        /// The reason.
        cause: String,
    },
    /// The node has data, which could contradict the cluster's log.
    #[error(
        "node {id} at {address} is not empty, and not a member: it has the data of another \
         cluster, or was removed from this one. To add it, empty its data directory, and give it \
         an id that was never used. {WHICH_IS_REAL}"
    )]
    NotEmpty {
        /// Its address.
        address: String,
        /// Its id.
        id: u64,
    },
    /// The id belonged to a member that was removed.
    #[error(
        "node id {id} belonged to a member that was removed from this cluster, and ids cannot be \
         reused: give the new node an id that was never used"
    )]
    IdRetired {
        /// The id.
        id: u64,
    },
    /// The id belongs to a member.
    #[error(
        "there is a node {id} already, at {address}, and the node to be added has the same id but \
         a different data directory. A node that lost its data must join under an id that was \
         never used; remove node {id} if it is gone"
    )]
    IdTaken {
        /// The id.
        id: u64,
        /// Where that member is.
        address: String,
    },
    /// A node already belongs to a cluster, so a second one must not be bootstrapped.
    #[error(
        "the node at {address} belongs to a cluster already, so no new cluster is bootstrapped. \
         Empty nodes join the existing cluster while it has a quorum; if its quorum is lost for \
         good, see `leasehold recover`"
    )]
    Bootstrapped {
        /// Its address.
        address: String,
    },
    /// The settings of this node do not let it bootstrap a cluster on command.
    #[error("this node cannot bootstrap a cluster: {why}")]
    CannotBootstrap {
        /// What is wrong with the settings.
        why: String,
    },
    /// An admin tried to confirm a move of the whole cluster to new addresses, but the conditions
    /// for such a move are not met.
    #[error("there is no move to confirm (a move of the whole cluster to new addresses): {why}")]
    NoMove {
        /// The condition that is not met.
        why: String,
    },
    /// A move was refused because an original node may still be running. The nodes at the new
    /// addresses may then be copies, which would form a second cluster.
    #[error(
        "the move is refused: an original node may still run at {address} ({sign}), and two \
         clusters would grant the same locks. If that member has not moved, no confirmation is \
         needed: the others find each other through it. If the nodes at the new addresses run on \
         copies, stop those; to make a second cluster, use `leasehold backup` and `leasehold \
         restore`"
    )]
    OriginalAnswers {
        /// The address at which the original node may be running.
        address: String,
        /// What was seen there.
        sign: String,
    },
    /// The node is not reachable at its advertised address.
    #[error(
        "node {id} advertises the address {advertised:?}, but is unreachable there: {cause}. Set \
         that node's `--advertise-peer` to an address that the other members can reach"
    )]
    Advertises {
        /// Its id.
        id: u64,
        /// What it reports.
        advertised: String,
        /// What went wrong.
        cause: String,
    },
    /// The cluster has the maximum number of members.
    #[error("no node can be added: a cluster has at most {max} nodes")]
    TooMany {
        /// The maximum.
        max: usize,
    },
    /// The learner is too far behind to be promoted. As a voter, it could hold up every commit
    /// until it has caught up.
    #[error("node {id} is {entries} log entries behind: promote it once it has caught up")]
    Behind {
        /// Its id.
        id: u64,
        /// How many entries it lacks.
        entries: u64,
    },
    /// The leader has no contact with the learner.
    #[error(
        "node {id} does not answer the leader: promote it once it is reachable and has caught up"
    )]
    NotHeardOf {
        /// Its id.
        id: u64,
    },
    /// The last voter cannot be removed.
    #[error("node {id} is the only voter, and a cluster needs at least one")]
    LastVoter {
        /// Its id.
        id: u64,
    },
    /// The new voters would have no reachable quorum.
    #[error(
        "this change would leave the cluster without a quorum: of the {voters} voters after it, \
         {needed} have to be reachable and healthy, and nodes {silent:?} are not. Bring those \
         nodes back, or remove them first"
    )]
    QuorumAtRisk {
        /// How many voters there would be.
        voters: usize,
        /// The size of their quorum.
        needed: usize,
        /// The unreachable voters.
        silent: Vec<u64>,
    },
    /// The change may or may not take effect.
    #[error("the outcome of the membership change is unknown: check the members again in a moment")]
    OutcomeUnknown,
    /// Raft has refused the change, or a step that must come before it has failed.
    #[error("Raft rejected the membership change: {cause}")]
    Refused {
        /// What it reports.
        cause: String,
    },
    /// The node is stopping.
    #[error("this node is stopping")]
    ShuttingDown,
}

fn leads(leader: &Option<u64>) -> String {
    leader.map_or_else(String::new, |id| format!("; the leader is node {id}"))
}

impl From<RaftError<TypeConfig, ClientWriteError<TypeConfig>>> for MembershipError {
    fn from(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> Self {
        let error = match error {
            RaftError::Fatal(_) => return Self::ShuttingDown,
            RaftError::APIError(error) => error,
        };
        match error {
            ClientWriteError::ForwardToLeader(forward) => {
                Self::NotLeading { leader: forward.leader_id }
            }
            ClientWriteError::LogEntryDiscarded(_) => Self::OutcomeUnknown,
            ClientWriteError::PreconditionFailed(_)
            | ClientWriteError::ChangeMembershipError(ChangeMembershipError::InProgress(_)) => {
                Self::InProgress { change: "another change".to_owned() }
            }
            ClientWriteError::ChangeMembershipError(cause) => {
                Self::Refused { cause: cause.to_string() }
            }
        }
    }
}
