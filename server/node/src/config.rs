//! The settings of a node.

use crate::keys::ClusterKeys;
use crate::memory::MemoryMeter;
use crate::previous_reader::FindReaders;
use crate::token_floor::TokenFloor;
use crate::token_jump::TokenJump;
use futures_util::future::BoxFuture;
use leasehold_core::{ClusterId, Command, Limits};
use leasehold_gate::Settings as QueueSettings;
use leasehold_util::reload::Reloaded;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// So many entries stay in the log although a snapshot covers them, for members that lag a little.
pub(crate) const ENTRIES_KEPT: u64 = 1_000;

/// Settings of one node.
#[derive(Debug, Clone)]
pub struct NodeConfig {
    /// Without them, peers speak plain TCP.
    pub keys: Option<Arc<Reloaded<ClusterKeys>>>,
    /// The node's id, or [`NodeConfig::AUTO_ID`].
    pub id: u64,
    /// The data directory.
    pub dir: PathBuf,
    /// The limits of a new cluster. An existing cluster keeps its replicated limits.
    pub limits: Limits,
    /// The advertised address for clients.
    pub http: String,
    /// The advertised version of the binary.
    pub version: String,
    /// The commit that it is built from; empty if that is not known.
    pub commit: String,
    /// `None` for a single node.
    pub peers: Option<PeerConfig>,
    /// Where an empty node asks to be added: peer addresses or base URLs.
    pub join: Vec<String>,
    /// How to ask the node at such a URL for its cluster.
    pub ask_url: AskUrl,
    /// The memory for the caches of storage, in bytes.
    pub cache_bytes: usize,
    /// Without it, nothing is refused for lack of memory.
    pub memory: Option<Arc<dyn MemoryMeter>>,
    /// How much is queued and batched.
    pub queue: QueueSettings,
    /// Raft's timing.
    pub timing: Timing,
    /// Disk space that is kept for releases and expiries, in bytes.
    pub reserve_bytes: u64,
    /// A snapshot is written when the log since the last one is at least this long, in bytes, and
    /// at least a quarter as long as that snapshot.
    pub snapshot_log_bytes: u64,
    /// Changes that are kept for watchers.
    pub events_max: u64,
    /// Audit records that are kept.
    pub audit_max: u64,
    /// Bytes of ended grants and changes that are kept. `None` follows the size of the volume.
    pub history_max_bytes: Option<u64>,
    /// How to tell which bindings need the history to keep the previous grants of their locks.
    pub find_readers: FindReaders,
    /// The longest that the journal's file may be.
    pub journal_max_bytes: u64,
    /// The highest command version that the node advertises. Only upgrade tests change it.
    #[doc(hidden)]
    pub commands: u16,
    /// While this node is a member, the cluster's command version does not rise above this.
    pub command_version_max: Option<u16>,
    /// Log entries from one digest of the state to the next, at which nodes compare; 0 for none.
    pub digest_every: u64,
    /// Above which token this node grants when it leads.
    pub token_floor: TokenFloor,
    /// Why that floor may be too low for a new cluster.
    pub floor_unknown: Option<String>,
    /// The setting of a new cluster. An existing cluster keeps its own.
    pub token_jump: TokenJump,
    /// Grants and waiting requests that one client may have while this node leads, and as many
    /// leases. `None` is half of what the service may have, and at least 100.
    pub client_grants_max: Option<u64>,
}

/// The peer settings.
#[derive(Debug, Clone)]
pub struct PeerConfig {
    /// The address of the peer listener.
    pub listen: String,
    /// The advertised address for peers.
    pub advertise: String,
    /// The peer addresses of a new cluster's members, this node included. A node with data uses
    /// them as fallback addresses, or instead of the stored ones if all of them differ.
    pub initial_members: BTreeMap<u64, String>,
}

/// Raft's timing, in milliseconds. The values depend on each other, so a profile sets them.
/// The order of fields is the encoded format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timing {
    /// Between two heartbeats of the leader.
    pub heartbeat_ms: u64,
    /// A follower waits at least this long before it stands for election.
    pub election_min_ms: u64,
    /// And at most this long.
    pub election_max_ms: u64,
}

impl Default for Timing {
    fn default() -> Self {
        Self::LAN
    }
}

impl Timing {
    /// Nodes in one building.
    pub const LAN: Self = Self { heartbeat_ms: 150, election_min_ms: 500, election_max_ms: 800 };
    /// Nodes in several towns: a round trip may take a tenth of a second.
    pub const WAN: Self =
        Self { heartbeat_ms: 500, election_min_ms: 2_000, election_max_ms: 3_000 };

    /// The shortest TTL in a cluster, in ms: a change of leader would end a shorter one.
    #[must_use]
    pub const fn ttl_min_ms(&self) -> u64 {
        2 * self.election_max_ms
    }

    /// The limits with TTLs long enough for a cluster; `None` if they already are. Live leases keep
    /// their TTL.
    pub(crate) fn raised(&self, limits: &Limits) -> Option<Limits> {
        let least = self.ttl_min_ms();
        let raise = || Limits {
            ttl_min_ms: least,
            ttl_max_ms: limits.ttl_max_ms.max(least),
            ..limits.clone()
        };
        (limits.ttl_min_ms < least).then(raise)
    }

    /// The earliest start of an election after a heartbeat: leader lease plus election time-out.
    pub(crate) fn election_begins(&self) -> Duration {
        Duration::from_millis(self.election_max_ms + self.election_min_ms)
    }

    /// The longest election, counted from the old leader's last heartbeat.
    pub(crate) fn election(&self) -> Duration {
        Duration::from_millis(2 * self.election_max_ms)
    }

    /// A heartbeat that is not answered before the next one is due counts as lost. A third of that
    /// time leaves room for jitter.
    pub(crate) fn round_trip_max(&self) -> Duration {
        Duration::from_millis(self.heartbeat_ms / 3)
    }

    /// The time that a thawed process needs to receive pending messages.
    pub(crate) fn awake(&self) -> Duration {
        Duration::from_millis(2 * self.heartbeat_ms)
    }

    /// Whether a silent leader is replaced after about half a second. Over a long distance, such
    /// silences are too common for that.
    pub(crate) fn fails_over_quickly(&self) -> bool {
        *self == Self::LAN
    }

    /// The name of this profile in the settings.
    #[must_use]
    pub fn profile(self) -> Option<&'static str> {
        match self {
            Self::LAN => Some("lan"),
            Self::WAN => Some("wan"),
            _ => None,
        }
    }
}

/// Finds a node at a URL of `--join` that is not of the given cluster. This crate speaks no HTTP.
pub type AskUrl = fn(String, ClusterId) -> BoxFuture<'static, Option<NodeAtUrl>>;

/// What a node says of itself through its API.
#[derive(Debug, Clone)]
pub struct NodeAtUrl {
    /// Its cluster.
    pub cluster: ClusterId,
    /// Its peer address, if it has one and tells it.
    pub peer: Option<String>,
    /// Whether it is the only voter, or knows a leader.
    pub has_quorum: bool,
    /// Whether it is known to have other members.
    pub has_members: bool,
    /// Whether it is ready.
    pub serves: bool,
}

impl NodeConfig {
    /// Stands for the id in the data directory, which a new directory draws at random.
    pub const AUTO_ID: u64 = 0;
    /// Four times as much makes a node with 100,000 names hardly faster.
    pub const CACHE_BYTES: usize = 44 << 20;

    /// Such a node bootstraps a cluster only on command, and is ready only while it has a vote.
    #[must_use]
    pub fn has_auto_id(&self) -> bool {
        self.id == Self::AUTO_ID
    }

    /// A node with default settings.
    #[must_use]
    pub fn new(id: u64, dir: PathBuf) -> Self {
        Self {
            id,
            dir,
            limits: Limits::default(),
            http: String::new(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            commit: String::new(),
            peers: None,
            join: Vec::new(),
            ask_url: |_, _| Box::pin(async { None }),
            cache_bytes: Self::CACHE_BYTES,
            memory: None,
            keys: None,
            queue: QueueSettings::default(),
            timing: Timing::LAN,
            reserve_bytes: 64 << 20,
            snapshot_log_bytes: 16 << 20,
            events_max: 262_144,
            audit_max: 100_000,
            history_max_bytes: None,
            find_readers: |_| Vec::new(),
            journal_max_bytes: 64 << 20,
            commands: Command::NEWEST,
            command_version_max: None,
            digest_every: 16_384,
            token_floor: TokenFloor::default(),
            floor_unknown: None,
            token_jump: TokenJump::On,
            client_grants_max: None,
        }
    }

    pub(crate) fn raft(&self) -> openraft::Config {
        openraft::Config {
            cluster_name: "leasehold".to_owned(),
            heartbeat_interval: self.timing.heartbeat_ms,
            election_timeout_min: self.timing.election_min_ms,
            election_timeout_max: self.timing.election_max_ms,
            // A former leader would stand at its start, whatever the vote guard says.
            enable_leader_restore: Some(false),
            enable_pre_vote: Some(true),
            // Until the vote guard allows it.
            enable_elect: false,
            // A follower that has lost the end of its log is refilled. Its vote guard keeps it from
            // electing a leader without that end meanwhile.
            allow_log_reversion: Some(true),
            // `leader::succession` hands over sooner, and chooses better.
            removed_leader_step_down: openraft::StepDownPolicy::After(
                4 * self.timing.election_max_ms,
            ),
            snapshot_policy: openraft::SnapshotPolicy::Never,
            max_in_snapshot_log_to_keep: ENTRIES_KEPT,
            purge_batch_size: 500,
            max_payload_entries: 1_024,
            install_snapshot_timeout: 60_000,
            ..openraft::Config::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_timing_is_consistent() {
        for timing in [Timing::LAN, Timing::WAN] {
            let raft = NodeConfig { timing, ..NodeConfig::new(1, PathBuf::new()) }.raft();
            assert!(raft.enable_pre_vote == Some(true) && raft.validate().is_ok());
        }
    }
}
