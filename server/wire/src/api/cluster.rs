//! `/v1/cluster`: status, membership changes and leadership transfer.

use crate::api::parse::{Field, Kind, Shape, given, text};
use crate::api::schema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// `GET /v1/cluster`: the cluster as the answering node sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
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
    /// What each member that answered measures of the network.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub network: Vec<MemberNetwork>,
    /// The authentication settings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub access: Option<crate::api::closed::ClusterAccess>,
    /// Whether tokens jump after a cold start. Absent from releases before 0.5.0, where they do not.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token_jump: Option<bool>,
    /// The command version in use. It rises to the highest that every member supports and allows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command_version: Option<u16>,
    /// For how long nothing is granted, at most. Absent unless grants are paused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grant_pause_ms: Option<u64>,
}

impl<'a> Cluster<'a> {
    /// A cluster of these members, without an id or a leader.
    #[must_use]
    pub fn new(this_node: u64, nodes: Vec<ClusterNode<'a>>) -> Self {
        Self {
            cluster_id: None,
            leader: None,
            term: 0,
            this_node,
            nodes,
            network: Vec::new(),
            access: None,
            token_jump: None,
            command_version: None,
            grant_pause_ms: None,
        }
    }

    /// A member's round trip to the nearest quorum, in milliseconds.
    #[must_use]
    pub fn round_trip_ms(&self, id: u64) -> Option<f64> {
        let member = self.network.iter().find(|member| member.id == id)?;
        Some(member.round_trip_us? as f64 / 1_000.0)
    }
}

/// One member. What only the node itself knows is absent if it did not answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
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
    /// Its `--command-version-max`, above which the cluster does not go.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command_version_max: Option<u16>,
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
    /// Why it could not help to form a quorum, although it is reachable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unfit: Option<Cow<'a, str>>,
}

impl<'a> ClusterNode<'a> {
    /// A member without a vote, and without what only the node itself knows.
    #[must_use]
    pub fn new(
        id: u64,
        peer_addr: impl Into<Cow<'a, str>>,
        http_addr: impl Into<Cow<'a, str>>,
        role: NodeRole,
    ) -> Self {
        Self {
            id,
            peer_addr: peer_addr.into(),
            http_addr: http_addr.into(),
            role,
            voter: false,
            log_index: None,
            committed_index: None,
            applied_index: None,
            snapshot_index: None,
            revision: None,
            version: None,
            commit: None,
            commands_version: None,
            command_version_max: None,
            raft_profile: None,
            uptime_ms: None,
            disk_free_bytes: None,
            storage_full: None,
            clock_ahead_ms: None,
            waits_for: None,
            unreachable: None,
            unfit: None,
        }
    }

    /// Whether it could help to form a quorum now, if it has a vote.
    #[must_use]
    pub fn is_fit(&self) -> bool {
        self.role != NodeRole::Unreachable && self.unfit.is_none()
    }
}

/// The network between the members, as one of them measures it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct MemberNetwork {
    /// The member's id.
    pub id: u64,
    /// Its round trip to the nearest quorum, in microseconds. Absent while none answers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub round_trip_us: Option<u64>,
    /// What is wrong, in sentences for an operator.
    pub warnings: Vec<String>,
}

impl MemberNetwork {
    /// The measurements of one member.
    #[must_use]
    pub fn new(id: u64, round_trip_us: Option<u64>, warnings: Vec<String>) -> Self {
        Self { id, round_trip_us, warnings }
    }
}

/// What a member does.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum NodeRole {
    /// It leads.
    Leader,
    /// It follows and votes.
    Follower,
    /// It follows without a vote.
    Learner,
    /// It did not answer in time.
    Unreachable,
}

impl NodeRole {
    /// The role's name in JSON.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Leader => "leader",
            Self::Follower => "follower",
            Self::Learner => "learner",
            Self::Unreachable => "unreachable",
        }
    }
}

/// `POST /v1/cluster/add`: a node becomes a learner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AddNode<'a> {
    /// Its id, which no node of this cluster had before.
    #[schemars(schema_with = "schema::node_id")]
    pub id: u64,
    /// Where it answers other members: `HOST:PORT`.
    #[serde(borrow)]
    #[schemars(schema_with = "schema::peer_addr")]
    pub peer_addr: Cow<'a, str>,
    /// The reason, for the audit log: 1 to 512 bytes.
    #[serde(default, borrow, deserialize_with = "text", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::reason")]
    pub reason: Option<Cow<'a, str>>,
}

impl<'a> Shape<'a> for AddNode<'a> {
    const FIELDS: &'static [Field] = &[
        Field::required("id", Kind::Count),
        Field::required("peer_addr", Kind::Text),
        Field::optional("reason", Kind::Text),
    ];
}

/// `POST /v1/cluster/promote` and `/v1/cluster/remove`: a learner gets a vote; a node stops being a
/// member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ChangeNode<'a> {
    /// Which node.
    #[schemars(schema_with = "schema::node_id")]
    pub id: u64,
    /// The reason, for the audit log: 1 to 512 bytes.
    #[serde(default, borrow, deserialize_with = "text", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::reason")]
    pub reason: Option<Cow<'a, str>>,
}

impl<'a> Shape<'a> for ChangeNode<'a> {
    const FIELDS: &'static [Field] =
        &[Field::required("id", Kind::Count), Field::optional("reason", Kind::Text)];
}

/// What a change of the members did.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeChanged {
    /// Which node.
    pub id: u64,
    /// What it is from now on.
    pub standing: NodeStanding,
}

/// The body of a request that has no fields.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Empty {}

impl Shape<'_> for Empty {
    const FIELDS: &'static [Field] = &[];
    /// The typed parse would take an empty list too.
    const NESTED: bool = true;
}

/// The answer of `POST /v1/cluster/found`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterFounded {
    /// The ids of its members.
    pub voters: Vec<u64>,
}

/// The answer of `POST /v1/cluster/confirm-move`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct MoveConfirmed {
    /// The members that were found at new addresses.
    pub moved: Vec<u64>,
    /// The members that were not found.
    pub missing: Vec<u64>,
    /// The old addresses that gave no answer at all, each with the cause. An original may run there.
    pub unverified: Vec<String>,
}

impl MoveConfirmed {
    /// Takes the fields in their order.
    #[must_use]
    pub fn new(moved: Vec<u64>, missing: Vec<u64>, unverified: Vec<String>) -> Self {
        Self { moved, missing, unverified }
    }
}

/// The answer of `POST /v1/backup/saved`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupSaved {
    /// The node whose metric has the time.
    pub node: u64,
}

/// A node's membership status.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum NodeStanding {
    /// It is a member without a vote.
    Learner,
    /// It is a member with a vote.
    Voter,
    /// It is not a member.
    Removed,
}

/// `POST /v1/cluster/transfer`: another node leads.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TransferLeadership<'a> {
    /// Which one; default: the voter that has caught up furthest.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::node_id")]
    pub to: Option<u64>,
    /// The reason, for the audit log: 1 to 512 bytes.
    #[serde(default, borrow, deserialize_with = "text", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::reason")]
    pub reason: Option<Cow<'a, str>>,
}

impl<'a> Shape<'a> for TransferLeadership<'a> {
    const FIELDS: &'static [Field] =
        &[Field::optional("to", Kind::Count), Field::optional("reason", Kind::Text)];
}

/// Who leads after a transfer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LeadershipTransferred {
    /// The node that leads.
    pub leader: u64,
}

/// `POST /v1/cluster/lift-hold`: ends a grant pause early.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LiftHold<'a> {
    /// Why that is safe, for the audit: 1 to 512 bytes.
    #[serde(borrow)]
    #[schemars(schema_with = "schema::reason")]
    pub reason: Cow<'a, str>,
}

impl<'a> Shape<'a> for LiftHold<'a> {
    const FIELDS: &'static [Field] = &[Field::required("reason", Kind::Text)];
}

/// The result of ending a grant pause.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct HoldLifted {
    /// False if grants were not paused.
    pub lifted: bool,
}

/// `POST /v1/cluster/token-jump`: whether tokens jump after a cold start.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SetTokenJump<'a> {
    /// With `true`, tokens soon need more than 32 bits.
    pub enabled: bool,
    /// The reason, for the audit log: 1 to 512 bytes.
    #[serde(default, borrow, deserialize_with = "text", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::reason")]
    pub reason: Option<Cow<'a, str>>,
}

impl SetTokenJump<'_> {
    /// A request without a reason.
    #[must_use]
    pub fn new(enabled: bool) -> Self {
        Self { enabled, reason: None }
    }
}

impl<'a> Shape<'a> for SetTokenJump<'a> {
    const FIELDS: &'static [Field] =
        &[Field::required("enabled", Kind::Flag), Field::optional("reason", Kind::Text)];
}

/// The token jump after a change.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct TokenJump {
    /// Whether tokens jump after a cold start.
    pub enabled: bool,
}

impl TokenJump {
    /// Takes its one field.
    #[must_use]
    pub fn new(enabled: bool) -> Self {
        Self { enabled }
    }
}
