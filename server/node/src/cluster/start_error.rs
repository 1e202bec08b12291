//! The errors with which the start of a node can fail. Most of their messages tell the operator
//! what to do next.

use crate::config::NodeConfig;
use crate::storage::fatal::AnyError;
use crate::storage::open::OpenError;

/// Advice on how to find out which of two clusters has the real data. Every message that asks an
/// operator to choose between two clusters includes it.
pub const WHICH_IS_REAL: &str = "Before you empty a directory, run `leasehold grants` against \
    each cluster, if need be while the other is stopped: the real data has your clients' latest \
    grants. That a node serves, or has higher tokens, proves nothing";

/// The advice for an operator whose node cannot use its own data, with the commands to run.
fn way_out(config: &NodeConfig) -> String {
    let replace = match config.id {
        NodeConfig::AUTO_ID => {
            "start it on an empty directory, and run `leasehold cluster replace`".to_owned()
        }
        id => format!(
            "run `leasehold cluster remove {id}`, then start a node on an empty directory under a \
             new id with `--peer-listen` and `--join`, and promote it"
        ),
    };
    let dir = config.dir.to_string_lossy();
    let is_plain = dir.chars().all(|it| it.is_alphanumeric() || "/._-".contains(it));
    let dir = if is_plain { dir } else { format!("'{}'", dir.replace('\'', r"'\''")).into() };
    format!(
        "If the other members of the cluster still serve requests, replace this node: {replace}. \
         If this is the only or the last surviving node, run `leasehold recover --unsafe-from-one \
         --data-dir {dir} --token-floor auto --wait TTL`, with the longest TTL that your programs \
         use. It keeps the intact data and ends all leases"
    )
}

/// Why a node did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The node's files could not be opened. They are unchanged.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The node's files are unusable, missing, or do not fit together.
    #[error("{}. {way_out}", leasehold_util::error_chain(&**what))]
    Damaged {
        /// What is wrong.
        what: Box<dyn std::error::Error + Send + Sync>,
        /// The commands that help.
        way_out: String,
    },
    /// The peer listener could not be bound.
    #[error(
        "{address}: cannot listen for peers there; free that address, or change `--peer-listen`"
    )]
    Listen {
        /// The address.
        address: String,
        /// The operating system's error.
        #[source]
        cause: std::io::Error,
    },
    /// The heartbeat interval and the election timeouts do not fit together.
    #[error("invalid Raft settings: {0}")]
    Settings(String),
    /// Raft did not start.
    #[error("raft did not start: {0}")]
    Raft(String),
    /// The node was a member and has lost its data: its peers know its id with another incarnation,
    /// which means another data directory.
    #[error(
        "node {id} was a member of this cluster and has lost its data: its votes and acknowledged \
         entries are gone, so it can never come back under this id. Run `leasehold cluster remove \
         {id}`, and join under a new id"
    )]
    LostData {
        /// This node's id.
        id: u64,
    },
    /// The node is empty and was told to bootstrap a cluster, but one of its peers already belongs
    /// to a cluster that does not include the node.
    #[error(
        "the node at {address} belongs to cluster {cluster} already, and this node is empty and \
         not a member: it will not bootstrap a second cluster. To join that cluster, replace \
         `--peers` with `--join` and `--peer-listen`, then run `leasehold cluster promote` with \
         this node's id. That cluster has data, which `leasehold grants` there shows, and \
         this node has none: empty its nodes only to discard that data for good"
    )]
    OtherCluster {
        /// Where that peer is.
        address: String,
        /// The id of that peer's cluster.
        cluster: String,
    },
    /// `--peers` or `--join` leads to another cluster.
    #[error(
        "the node at {address}, which `--peers` or `--join` names, belongs to another cluster than \
         this node. Both clusters would grant the same locks. If that cluster is unrelated, or \
         a restore drill, stop it or remove its address. {WHICH_IS_REAL}. The nodes without it can then \
         join with empty data directories. A backup is restored on one node only"
    )]
    Rival {
        /// Where that node is.
        address: String,
    },
    /// The node was restored from a backup, has granted nothing since, and stops because it has met
    /// another cluster that might grant the same locks. The reason is also in the file `barred`,
    /// which prevents a restart.
    #[error("{0}")]
    Barred(String),
    /// Peers refuse the handshake for a permanent reason.
    #[error(
        "{cause}. This node is empty. If it is to bootstrap a cluster, check `--peers` on each \
         initial member. If it was a member and has lost its data, run `leasehold cluster remove \
         {id}`, and join under a new id"
    )]
    Unwelcome {
        /// This node's id.
        id: u64,
        /// What the peer said.
        cause: String,
    },
    /// The log could not be applied.
    #[error("the Raft log could not be applied: {cause}")]
    Recovery {
        /// Raft's error.
        cause: String,
    },
    /// The task that opens the data directory ended without a result.
    #[error("internal error while opening the data directory")]
    Lost,
}

impl StartError {
    pub(crate) fn damaged(what: impl Into<AnyError>, config: &NodeConfig) -> Self {
        Self::Damaged { what: what.into(), way_out: way_out(config) }
    }
}
