//! The handshake of a peer connection.

use super::frame::{HELLO, WELCOME, message, open_kind, read_head};
use crate::codec::{DecodeError, write_tail};
use crate::types::{CommittedLeader, LogId};
use leasehold_core::ClusterId;
use serde::{Deserialize, Serialize};

/// The first message of a connection.
///
/// Every release must read it and its reply before a protocol is agreed. Both therefore keep their
/// version, new fields go last, and readers ignore trailing bytes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Hello {
    /// The oldest and newest protocol that the caller speaks.
    pub(crate) protocols: (u16, u16),
    /// The caller's cluster, if it has one.
    pub(crate) cluster: Option<[u8; 16]>,
    /// The caller's id.
    pub(crate) from: u64,
    /// The intended node. Any other node refuses the connection.
    pub(crate) to: u64,
    pub(crate) caller: NodeInfo,
    /// A hash of the caller's configured initial members, while it has no cluster.
    pub(crate) initial_members: Option<u32>,
    /// The command version of the caller's log, as far as it knows.
    pub(crate) command_version: u16,
    /// The caller only asks who answers at this address.
    #[serde(skip)]
    pub(crate) probe: bool,
    /// If the caller was started as part of a move of its whole cluster: the membership that it had
    /// committed, and a checksum of the addresses in it.
    #[serde(skip)]
    pub(crate) moved_from: Option<(LogId, u32)>,
}

/// A node's incarnation, version and addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct NodeInfo {
    /// Changes when the node loses its data.
    pub(crate) incarnation: u128,
    /// The highest version of commands that it can apply.
    pub(crate) commands: u16,
    /// Where clients reach it.
    pub(crate) http: String,
    /// Where peers reach it.
    pub(crate) peer: String,
    /// Random, and new at each start. It follows a greeting.
    #[serde(skip)]
    pub(crate) run: u64,
}

impl NodeInfo {
    /// Tells two processes apart that run on copies of one data directory.
    pub(crate) fn process(&self) -> u64 {
        self.run ^ u64::from(crc32fast::hash(self.peer.as_bytes()))
    }
}

/// The replying node's view of its cluster and of the caller.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct MembershipView {
    /// It has neither entries nor a cluster.
    pub(crate) empty: bool,
    pub(crate) cluster: Option<[u8; 16]>,
    /// Whether the caller is a member, by the newest committed change that it knows.
    pub(crate) member: bool,
}

/// What decides which of two clusters gives way. The order of fields is the format, and the rank.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Standing {
    /// It is the only voter, or knows a leader.
    pub(crate) has_quorum: bool,
    /// False for a node that is alone, and has granted nothing since it was made or restored.
    pub(crate) is_used: bool,
    pub(crate) serves: bool,
    /// It breaks a tie.
    pub(crate) cluster: ClusterId,
}

/// The reply to a [`Hello`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Welcome {
    /// The agreed protocol.
    Protocol { version: u16, info: NodeInfo, membership_view: MembershipView },
    /// The peer refuses the connection.
    Refused(Unwelcome),
}

/// Why a peer refuses a connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum Unwelcome {
    /// The nodes share no protocol version.
    #[error(
        "protocol version mismatch: the peer speaks protocols {0} to {1}; upgrade the older of \
         the two nodes"
    )]
    Protocol(u16, u16),
    /// The address belongs to another node.
    #[error("node id mismatch: the peer is node {0}")]
    OtherNode(u64),
    /// The peer knows an earlier incarnation of the caller, whose votes and entries are lost.
    #[error(
        "node {0} has lost its data since it became a member, and cannot come back under that id; \
         let it join under a new id"
    )]
    OtherIncarnation(u64),
    /// Two nodes without a cluster have different initial members configured.
    #[error(
        "the two nodes have a different list of initial members or different bootstrap settings: \
         `--peers` must be the same on each node, or, with `--join`, the addresses and the token \
         floor"
    )]
    OtherInitialMembers,
    /// The nodes belong to different clusters.
    #[error("the peer belongs to another cluster")]
    OtherCluster {
        /// It follows the refusal, and is `None` from releases before 0.5.0.
        #[serde(skip)]
        standing: Option<Standing>,
    },
    /// The peer is at its connection limit.
    #[error("the peer has too many connections")]
    Full,
    /// One of the nodes is too old for the log's command version.
    #[error(
        "the cluster's log may hold commands of version {0}, which one of the two nodes does not \
         support: upgrade the node with the older release"
    )]
    Commands(u16),
    /// Another process answers under the caller's identity, at this address.
    #[error("duplicate node id: another process already runs as the connecting node, at {0}")]
    Twin(String),
    /// The caller has committed addresses that this cluster never had.
    #[error(
        "the data directory of the connecting node comes from a copy of the cluster, not from the \
         cluster itself"
    )]
    Forked,
    /// The caller speaks no TLS.
    #[error(
        "the other node accepts only peers with the cluster key: give this node its \
         --cluster-key-file"
    )]
    NoKey,
    /// The peer does not support the lowest command version at which this node serves.
    ///
    /// It is sent as [`Unwelcome::Protocol`], which every release can read. An old release that got
    /// [`Unwelcome::Commands`] would stop, so one upgraded node could stop a running majority.
    #[error(
        "a peer runs a release before 0.6.0, or has a --command-version-max below 7: remove that \
         setting, or stop all nodes and start them with the new release"
    )]
    TooOld,
}

pub(crate) fn encode_hello(hello: &Hello) -> Vec<u8> {
    let mut tail = Vec::new();
    let moved_from = hello.moved_from.map(|(id, sum)| (id.leader_id.term, id.index, sum));
    write_tail(&(hello.caller.run, hello.probe, moved_from), &mut tail);
    message(HELLO, hello, &tail)
}

pub(crate) fn encode_welcome(welcome: &Welcome) -> Vec<u8> {
    let mut tail = Vec::new();
    match welcome {
        Welcome::Protocol { info, .. } => write_tail(&info.run, &mut tail),
        Welcome::Refused(Unwelcome::OtherCluster { standing }) => write_tail(standing, &mut tail),
        Welcome::Refused(_) => {}
    }
    message(WELCOME, welcome, &tail)
}

/// Old releases send no tail. Their greeting is still read, so that it gets a refusal.
pub(crate) fn decode_hello(bytes: &[u8]) -> Result<Hello, DecodeError> {
    let (mut hello, mut tail): (Hello, _) = read_head(open_kind(HELLO, bytes)?)?;
    let moved_from: Option<(u64, u64, u32)>;
    (hello.caller.run, hello.probe, moved_from) = tail.read().unwrap_or_default();
    hello.moved_from =
        moved_from.map(|(term, index, sum)| (LogId::new(CommittedLeader::new(term), index), sum));
    Ok(hello)
}

pub(crate) fn decode_welcome(bytes: &[u8]) -> Result<Welcome, DecodeError> {
    let (mut welcome, mut tail) = read_head(open_kind(WELCOME, bytes)?)?;
    match &mut welcome {
        Welcome::Protocol { info, .. } => info.run = tail.read().unwrap_or_default(),
        Welcome::Refused(Unwelcome::OtherCluster { standing }) => {
            *standing = tail.read().unwrap_or_default();
        }
        Welcome::Refused(_) => {}
    }
    Ok(welcome)
}
