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

/// How many entries stay in the log although a snapshot covers them. A member that lags a little
/// can then catch up from the log, and needs no snapshot.
pub(crate) const ENTRIES_KEPT: u64 = 1_000;

/// Settings of one node.
#[derive(Debug, Clone)]
pub struct NodeConfig {
    /// The keys with which the nodes authenticate each other over TLS. With `None`, they use plain
    /// TCP.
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
    /// The Git commit that the binary is built from; empty if that is not known.
    pub commit: String,
    /// How this node and its peers reach each other; `None` for a node that runs alone.
    pub peers: Option<PeerConfig>,
    /// Where an empty node asks to be added: peer addresses or base URLs.
    pub join: Vec<String>,
    /// The function that asks the node at a URL in `join` which cluster it belongs to.
    pub ask_url: AskUrl,
    /// The memory for the caches of storage, in bytes.
    pub cache_bytes: usize,
    /// Measures the memory in use. With `None`, no request is refused for lack of memory.
    pub memory: Option<Arc<dyn MemoryMeter>>,
    /// The settings of admission control: how many commands may queue, and how large a batch is.
    pub queue: QueueSettings,
    /// Raft's timing.
    pub timing: Timing,
    /// Disk space that is kept for releases and expiries, in bytes.
    pub reserve_bytes: u64,
    /// A snapshot is written when the log since the last one is at least this long, in bytes, and
    /// at least a quarter as long as that snapshot.
    pub snapshot_log_bytes: u64,
    /// How many changes of the lock table are kept for the clients that watch them.
    pub events_max: u64,
    /// How many audit records are kept.
    pub audit_max: u64,
    /// Bytes of ended grants and changes that are kept. `None` follows the size of the volume.
    pub history_max_bytes: Option<u64>,
    /// Finds the policy bindings that read a lock's previous grant, so that the history keeps that
    /// record.
    pub find_readers: FindReaders,
    /// The size limit of the journal's file, which has the statistics of the last week.
    pub journal_max_bytes: u64,
    /// The highest command version (format of log entries) that the node advertises. Only upgrade
    /// tests change it.
    #[doc(hidden)]
    pub commands: u16,
    /// While this node is a member, the cluster's command version does not rise above this.
    pub command_version_max: Option<u16>,
    /// The nodes compare a hash of their states once in this many log entries, to notice if one has
    /// diverged. With 0, they never do.
    pub digest_every: u64,
    /// The number that all tokens must exceed when this node leads.
    pub token_floor: TokenFloor,
    /// The reason why `token_floor` may be too low, if there is one. The node then refuses the
    /// command to bootstrap a cluster.
    pub floor_unknown: Option<String>,
    /// Whether a new cluster skips its token counter ahead after a cold start (a majority of the
    /// voters was down), in case they came back on old data. An existing cluster keeps its own
    /// setting.
    pub token_jump: TokenJump,
    /// The most grants and waiting requests that one client may have while this node leads. The
    /// same number limits its leases. `None` is half of what the service may have, and at least
    /// 100.
    pub client_grants_max: Option<u64>,
    /// The most jobs with a period or an alert while this node leads. As many others are kept after
    /// their at-least time. `None` is 10,000, or fewer if the node has little memory.
    pub jobs_max: Option<u64>,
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
    /// The interval between the leader's heartbeats.
    pub heartbeat_ms: u64,
    /// A follower waits at least this long before it stands for election.
    pub election_min_ms: u64,
    /// The upper end of the range from which a follower draws its election timeout. It is also the
    /// length of the leader lease, during which a follower normally votes for nobody else.
    pub election_max_ms: u64,
}

impl Default for Timing {
    fn default() -> Self {
        Self::LAN
    }
}

impl Timing {
    /// The profile for nodes in one building.
    pub const LAN: Self = Self { heartbeat_ms: 150, election_min_ms: 500, election_max_ms: 800 };
    /// The profile for nodes in several towns, where a round trip may take a tenth of a second.
    pub const WAN: Self =
        Self { heartbeat_ms: 500, election_min_ms: 2_000, election_max_ms: 3_000 };

    /// The shortest TTL that a cluster allows, in milliseconds. A client cannot renew during a
    /// change of leader, so it would lose a shorter lease.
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

    /// The earliest start of an election after a heartbeat: leader lease plus election timeout.
    pub(crate) fn election_begins(&self) -> Duration {
        Duration::from_millis(self.election_max_ms + self.election_min_ms)
    }

    /// The longest election, counted from the old leader's last heartbeat.
    pub(crate) fn election(&self) -> Duration {
        Duration::from_millis(2 * self.election_max_ms)
    }

    /// The longest round trip that suits this timing.
    ///
    /// A heartbeat that is not answered before the next one is due counts as lost. A third of that
    /// interval leaves room for jitter.
    pub(crate) fn round_trip_max(&self) -> Duration {
        Duration::from_millis(self.heartbeat_ms / 3)
    }

    /// The time that a process needs after a freeze to receive the messages that wait in its
    /// sockets.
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

/// Asks a URL of `--join` whether a node of another cluster than the given one answers there. A
/// higher layer supplies the function, because this crate has no HTTP client.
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
    /// The `id` of a node with `--node-id auto`. Such a node uses the id in its data directory, and
    /// draws one at random if the directory is new.
    pub const AUTO_ID: u64 = 0;
    /// The default of `cache_bytes`. Four times as much makes a node with 100,000 lock names hardly
    /// faster.
    pub const CACHE_BYTES: usize = 44 << 20;

    /// Whether the node has `--node-id auto`. Such a node bootstraps a cluster only on an
    /// operator's command, and is ready only while it is a voter.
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
            limits: Limits::of_new_cluster(),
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
            jobs_max: None,
        }
    }

    pub(crate) fn raft(&self) -> openraft::Config {
        openraft::Config {
            cluster_name: "leasehold".to_owned(),
            heartbeat_interval: self.timing.heartbeat_ms,
            election_timeout_min: self.timing.election_min_ms,
            election_timeout_max: self.timing.election_max_ms,
            // Otherwise a former leader would stand for election at its start. Only the vote guard
            // (`cluster::vote_guard`) may allow that, because the node may have lost a part of its
            // log.
            enable_leader_restore: Some(false),
            enable_pre_vote: Some(true),
            // Elections stay off until the vote guard turns them on.
            enable_elect: false,
            // Let the leader send entries again to a follower that has lost the end of its log.
            // Meanwhile the follower's vote guard keeps it from electing a leader that lacks those
            // entries.
            allow_log_reversion: Some(true),
            // This is only a fallback. `leader::succession` makes a removed leader hand over
            // sooner, and chooses a better successor.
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
