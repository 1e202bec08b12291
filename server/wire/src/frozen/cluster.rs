//! The released forms of [`crate::api::cluster`].

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::ops::Deref;

pub use crate::api::cluster::{
    AddNode, BackupSaved, ChangeNode, ClusterFounded, Empty, HoldLifted, LeadershipTransferred,
    LiftHold, MemberNetwork, MoveConfirmed, NodeChanged, NodeRole, NodeStanding,
    TransferLeadership,
};

/// A [`ClusterStatus`] with only the fields of release 0.2.0. Programs build it, so it cannot grow.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Cluster<'a> {
    /// Its id: 32 hexadecimal digits. Absent before it is bootstrapped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<Cow<'a, str>>,
    /// The node that leads, by what the nodes that answered say; null if none does.
    pub leader: Option<u64>,
    /// The newest term that one of them knows.
    pub term: u64,
    /// The node that answers.
    pub this_node: u64,
    /// All members, by id.
    pub nodes: Vec<ClusterNode<'a>>,
}

/// One member. What only the node itself knows is absent if it did not answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterNode<'a> {
    /// Its id.
    pub id: u64,
    /// The address that other members use.
    pub peer_addr: Cow<'a, str>,
    /// The address that clients use.
    pub http_addr: Cow<'a, str>,
    /// What it does.
    pub role: NodeRole,
    /// Whether it counts for a majority, also while it is unreachable.
    pub voter: bool,
    /// Its newest log entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log_index: Option<u64>,
    /// The newest log entry that it knows to be committed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub committed_index: Option<u64>,
    /// Its newest applied log entry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub applied_index: Option<u64>,
    /// The newest log entry that its snapshot covers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub snapshot_index: Option<u64>,
    /// The newest change that it has applied. Opaque.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub revision: Option<Cow<'a, str>>,
    /// The version of its binary.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<Cow<'a, str>>,
    /// The commit that it is built from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<Cow<'a, str>>,
    /// The highest command version that it applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commands_version: Option<u16>,
    /// Its Raft timing, `lan` or `wan`, which has to be the same on each node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub raft_profile: Option<Cow<'a, str>>,
    /// How long it has been running.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub uptime_ms: Option<u64>,
    /// Free space on the disk of its data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub disk_free_bytes: Option<u64>,
    /// Whether only the reserve is left of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub storage_full: Option<bool>,
    /// How far its wall clock is ahead of that of the answering node, roughly. Nothing counts on
    /// it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub clock_ahead_ms: Option<i64>,
    /// What it waits for before it serves; absent once it does.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waits_for: Option<Cow<'a, str>>,
    /// Why it did not answer.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unreachable: Option<Cow<'a, str>>,
}

/// `GET /v1/cluster`: the cluster as the answering node sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Cluster")]
#[non_exhaustive]
pub struct ClusterReport<'a> {
    /// The leader and the members.
    #[serde(flatten)]
    pub status: ClusterStatus<'a>,
    /// What each member that answered measures of the network.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub network: Vec<MemberNetwork>,
    /// The authentication settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access: Option<crate::closed::ClusterAccess>,
}

impl<'a> ClusterReport<'a> {
    /// A report of these parts.
    #[must_use]
    pub fn new(status: ClusterStatus<'a>, network: Vec<MemberNetwork>) -> Self {
        Self { status, network, access: None }
    }

    /// A member's round trip to the nearest quorum, in milliseconds.
    #[must_use]
    pub fn round_trip_ms(&self, id: u64) -> Option<f64> {
        let member = self.network.iter().find(|member| member.id == id)?;
        Some(member.round_trip_us? as f64 / 1_000.0)
    }
}

/// A [`ClusterReport`] with only the fields of release 0.3.0.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Cluster")]
pub struct ClusterStatus<'a> {
    /// Its id: 32 hexadecimal digits. Absent before it is bootstrapped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<Cow<'a, str>>,
    /// The node that leads, by what the nodes that answered say; null if none does.
    pub leader: Option<u64>,
    /// The newest term that one of them knows.
    pub term: u64,
    /// The node that answers.
    pub this_node: u64,
    /// All members, by id.
    pub nodes: Vec<NodeStatus<'a>>,
}

/// One member. What only the node itself knows is absent if it did not answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ClusterNode")]
pub struct NodeStatus<'a> {
    /// The other fields, to which it dereferences.
    #[serde(flatten)]
    pub node: ClusterNode<'a>,
    /// Why it could not help to form a quorum, although it is reachable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unfit: Option<Cow<'a, str>>,
}

impl<'a> Deref for NodeStatus<'a> {
    type Target = ClusterNode<'a>;

    fn deref(&self) -> &Self::Target {
        &self.node
    }
}

impl NodeStatus<'_> {
    /// Whether it could help to form a quorum now, if it has a vote.
    #[must_use]
    pub fn is_fit(&self) -> bool {
        self.role != NodeRole::Unreachable && self.unfit.is_none()
    }
}
