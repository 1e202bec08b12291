//! What a node reports about itself to the other members, which poll each other for it. The reports
//! serve `GET /v1/cluster`, the choice of a new leader, and the checks before a change of members.
//!
//! The types are sent in postcard, which writes no names, so their fields and variants must keep
//! their order. The module `codec` writes the fields with `serde(skip)` separately.

use crate::config::Timing;
use crate::types::{LogId, StoredMembership};
use openraft::ServerState;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The status that a node reports.
/// The order of fields is the encoded format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// The version of its binary.
    pub version: String,
    /// The commit that it is built from; empty if that is not known.
    pub commit: String,
    /// The highest command version (format of log entries) that the node supports.
    pub commands: u16,
    /// For how long it has been running, in milliseconds.
    pub uptime_ms: u64,
    /// The node's role in Raft.
    pub state: RaftState,
    /// The newest term that it knows.
    pub term: u64,
    /// Its leader.
    pub leader: Option<u64>,
    /// Its newest log entry.
    pub log_index: Option<u64>,
    /// The newest log entry that the node knows to be committed.
    pub committed_index: Option<u64>,
    /// The newest log entry that the node has applied.
    pub applied_index: Option<u64>,
    /// The newest log entry that the node's snapshot covers.
    pub snapshot_index: Option<u64>,
    /// The sequence number of the newest change to the node's lock table.
    pub revision: u64,
    /// Free space on the disk of its data.
    pub disk_free_bytes: u64,
    /// Disk space that it keeps for releases and expiries.
    pub reserve_bytes: u64,
    /// Whether the disk has only `reserve_bytes` left.
    pub storage_full: bool,
    /// Its wall clock.
    pub wall_clock_ms: u64,
    /// What it waits for before it serves; `None` once it does.
    pub waits_for: Option<String>,
    /// Its Raft timing.
    #[serde(skip)]
    pub timing: Timing,
    /// What it measures of the network.
    #[serde(skip)]
    pub network: NetworkStatus,
    /// Its `--command-version-max`, if it has that setting.
    #[serde(skip)]
    pub command_version_max: Option<u16>,
}

/// What a node measures of the network between the members.
/// The order of fields is the encoded format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct NetworkStatus {
    /// The round trip to the nearest quorum, in microseconds; `None` while none answers.
    pub round_trip_us: Option<u64>,
    /// The longest round trip that suits its timing.
    pub round_trip_max_us: u64,
    /// Describes a fault in resolving another member's host name, if there is one.
    pub dns_fault: Option<String>,
    /// For how long the node, as the leader, has had entries to commit and has committed none.
    pub stalled_ms: u64,
    /// Whether the node's disk is busy. If so, a log that does not advance is no proof of a network
    /// fault.
    pub is_syncing: bool,
    /// The id of the node's leader, if the leader's heartbeats arrive but the node cannot connect
    /// to it.
    #[serde(skip)]
    pub uncallable_leader: Option<u64>,
}

impl NetworkStatus {
    /// From this `stalled_ms` on, a leader counts as stalled. It is longer than the worst sync of a
    /// healthy disk, and than three retransmissions of TCP.
    pub const STALLED_MS: u64 = 2_000;
}

/// The node's role in Raft.
/// The order of variants is the encoded format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum RaftState {
    /// It has no vote.
    Learner,
    /// It follows a leader.
    Follower,
    /// It stands for election.
    Candidate,
    /// It leads.
    Leader,
    /// It has shut down.
    Stopped,
}

impl From<ServerState> for RaftState {
    fn from(state: ServerState) -> Self {
        match state {
            ServerState::Learner => Self::Learner,
            ServerState::Follower => Self::Follower,
            ServerState::Candidate => Self::Candidate,
            ServerState::Leader => Self::Leader,
            ServerState::Shutdown => Self::Stopped,
        }
    }
}

/// The members of a cluster as of one log entry, each with its *incarnation*, the random id of its
/// data directory.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Members {
    /// The log entry that set this membership.
    pub(crate) at: Option<LogId>,
    /// Incarnations by id.
    pub(crate) incarnations: BTreeMap<u64, u128>,
}

impl Members {
    pub(crate) fn of(stored: &StoredMembership) -> Self {
        let incarnations = stored.nodes().map(|(id, member)| (*id, member.incarnation)).collect();
        Self { at: *stored.log_id(), incarnations }
    }

    pub(crate) fn has(&self, id: u64, incarnation: u128) -> bool {
        self.incarnations.get(&id) == Some(&incarnation)
    }
}
