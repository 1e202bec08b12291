//! Why a node did not start.

use crate::storage::open::OpenError;

/// Why a node did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Its files could not be opened. They are unchanged.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The peer listener could not be bound.
    #[error("{address}: peers cannot be answered there")]
    Listen {
        /// The address.
        address: String,
        /// The operating system's error.
        #[source]
        cause: std::io::Error,
    },
    /// The timing is inconsistent.
    #[error("raft refuses its settings: {0}")]
    Settings(String),
    /// Raft did not start.
    #[error("raft did not start: {0}")]
    Raft(String),
    /// Its peers know this id with another incarnation.
    #[error(
        "node {id} was a member of this cluster and has lost its data: what it had promised is \
         gone, so it can never come back under this id. Remove node {id} from the cluster, and \
         join under a new id"
    )]
    LostData {
        /// Its id.
        id: u64,
    },
    /// Its peers have a cluster, and it is not in it.
    #[error(
        "the node at {address} belongs to cluster {cluster} already, and this node is empty and \
         not a member: no other cluster is founded. Join that one, or empty all of its nodes"
    )]
    OtherCluster {
        /// Where that peer is.
        address: String,
        /// Its cluster.
        cluster: String,
    },
    /// Peers refuse the handshake for a permanent reason.
    #[error(transparent)]
    Unwelcome(Box<dyn std::error::Error + Send + Sync>),
    /// The log could not be applied.
    #[error("the log was not applied: {cause}")]
    Recovery {
        /// Raft's error.
        cause: String,
    },
    /// A task of the runtime was lost.
    #[error("the task that opens the files was lost")]
    Lost,
}
