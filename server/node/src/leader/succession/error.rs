//! Why leadership was not handed over.

/// Why leadership was not handed over.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TransferError {
    /// This node does not lead.
    #[error("this node is not the leader")]
    NotLeader {
        /// The leader, if known.
        leader: Option<u64>,
    },
    /// No such node.
    #[error("node {id} is not a member of the cluster")]
    Unknown {
        /// The node's id.
        id: u64,
    },
    /// The target is a learner, which cannot lead.
    #[error("node {id} is a learner, and only a voter can lead: promote it first")]
    Learner {
        /// The node's id.
        id: u64,
    },
    /// The target has disconnected, or has answered no heartbeat for the longest election timeout.
    #[error("node {id} is unreachable")]
    Silent {
        /// The node's id.
        id: u64,
    },
    /// The target lags too far.
    #[error("node {id} is {entries} log entries behind: try again when it has caught up")]
    Behind {
        /// The node's id.
        id: u64,
        /// How many log entries the target lacks.
        entries: u64,
    },
    /// The target can run fewer policies than the leader.
    #[error("node {id} cannot run every policy that the leader runs: {why}")]
    LacksPolicy {
        /// The node's id.
        id: u64,
        /// The policy, and what keeps the node from running it.
        why: String,
    },
    /// There is no voter that could take over.
    #[error("no other voter can take over as leader: none is both reachable and caught up")]
    NoCandidate,
    /// Another transfer is in progress.
    #[error("a leadership transfer is already in progress")]
    UnderWay,
    /// The target did not take over in time, and this node stepped down.
    #[error(
        "node {id} did not take over as leader within {within_ms} ms: this node has stepped down, \
         and the voters elect a leader among themselves"
    )]
    NotDone {
        /// The node's id.
        id: u64,
        /// How long this node waited for the target to take over, in milliseconds.
        within_ms: u64,
    },
    /// Another node won the election.
    #[error("node {leader} became the leader instead of node {id}")]
    Another {
        /// The target.
        id: u64,
        /// The new leader.
        leader: u64,
    },
    /// Raft has stopped.
    #[error("the node is stopping")]
    Stopping,
}
