//! Builds the reports that this node gives to its peers.
//!
//! The status report describes the node's Raft state, disk and network, and answers every ping. The
//! reports on a [`Topic`] are written by higher layers, such as the statistics, and are opaque
//! bytes here.

use crate::cluster::membership_state::MembershipState;
use crate::cluster::network_state::SharedNetworkState;
use crate::cluster::staleness::Contact;
use crate::cluster::vote_guard::VoteGuard;
use crate::codec::{Health, Notes, Report};
use crate::config::NodeConfig;
use crate::metrics::Metrics;
use crate::runtime;
use crate::status::{Members, NetworkStatus, NodeStatus};
use crate::storage::log::LogStore;
use crate::storage::reserve::Reserve;
use crate::storage::state::Shared;
use openraft::async_runtime::WatchReceiver as _;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

/// A node reports its disk as stalled when one write of the log has taken this long. Such a node is
/// of no use to a quorum.
const STALLED_AFTER: Duration = Duration::from_secs(5);
/// A follower reports that it cannot connect to its leader only after failing for this long. A
/// leader that has just been elected, or has moved, becomes reachable sooner.
const UNCALLABLE_AFTER: Duration = Duration::from_secs(2);

/// The facts about the connections to other members that go into this node's report.
pub(crate) trait Connections: Send + Sync {
    /// For how long this node has been unable to call `member`. `None` if calls work.
    fn uncallable_for(&self, member: u64) -> Option<Duration>;

    /// The addresses at which this node reaches other members, and the admin who has confirmed a
    /// move of the cluster to new addresses, if any.
    fn notes(&self) -> Notes;
}

#[derive(Clone)]
pub(crate) struct Reporter {
    pub(crate) connections: Arc<dyn Connections>,
    pub(crate) raft: crate::Raft,
    pub(crate) shared: Arc<Shared>,
    pub(crate) reserve: Reserve,
    pub(crate) contact: Arc<Contact>,
    pub(crate) log: LogStore,
    pub(crate) guard: Arc<VoteGuard>,
    pub(crate) metrics: Metrics,
    pub(crate) membership: MembershipState,
    pub(crate) network: SharedNetworkState,
    pub(crate) started: Instant,
    pub(crate) config: Arc<NodeConfig>,
}

impl Reporter {
    pub(crate) fn network(&self) -> NetworkStatus {
        let micros = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
        let state = self.network.lock().clone();
        NetworkStatus {
            round_trip_us: state.round_trip.map(micros),
            round_trip_max_us: micros(self.config.timing.round_trip_max()),
            dns_fault: state.dns_fault,
            stalled_ms: state.stalled_ms,
            is_syncing: !self.log.busy_for().is_zero(),
            uncallable_leader: self.uncallable_leader(),
        }
    }

    /// The leader, if its heartbeats arrive but this node cannot connect to it.
    pub(crate) fn uncallable_leader(&self) -> Option<u64> {
        let leader = self.raft.server_metrics().borrow_watched().current_leader?;
        let within = self.config.timing.election_begins();
        let is_heard = self.contact.hears(runtime::now(), leader, within);
        let is_uncallable = self.connections.uncallable_for(leader)? >= UNCALLABLE_AFTER;
        (is_heard && is_uncallable).then_some(leader)
    }

    pub(crate) fn report(&self) -> Report {
        let raft = self.raft.metrics().borrow_watched().clone();
        let status = NodeStatus {
            version: self.config.version.clone(),
            commit: self.config.commit.clone(),
            commands: self.config.commands,
            uptime_ms: runtime::ms(runtime::since(self.started)),
            state: raft.state.into(),
            term: raft.current_term,
            leader: raft.current_leader,
            log_index: raft.last_log_index,
            committed_index: raft.cluster_committed.map(|id| id.index),
            applied_index: self.shared.applied().map(|id| id.index),
            snapshot_index: raft.snapshot.map(|id| id.index),
            revision: self.shared.table.read().revision(),
            disk_free_bytes: u64::try_from(self.metrics.storage_free_bytes.get()).unwrap_or(0),
            reserve_bytes: self.reserve.bytes(),
            storage_full: self.reserve.is_needed(),
            wall_clock_ms: runtime::system_clock_ms(),
            waits_for: self.membership.waits_for(),
            timing: self.config.timing,
            network: self.network(),
            command_version_max: self.config.command_version_max,
        };
        let settled = raft.membership_config.log_id() == raft.committed_membership_config.log_id();
        // Only a committed membership is reported. A peer concludes from it that it was removed,
        // and an uncommitted change may still be undone.
        let members = settled.then(|| Members::of(&raft.membership_config));
        let within = self.config.timing.election_begins();
        let hears =
            |leader| leader == raft.id || self.contact.hears(runtime::now(), leader, within);
        let health = Health {
            led: raft.current_leader.is_some_and(hears),
            // The disk space set aside for a full disk is nearly used up too.
            spent: self.reserve.is_spent(),
            stalled: self.log.busy_for() > STALLED_AFTER,
            led_term: self.guard.led_term(),
            log: self.guard.log_end(),
        };
        let notes = self.connections.notes();
        let members = members.unwrap_or_default();
        Report { status, members, health, notes }
    }
}

/// The largest size of a report on a [`Topic`], chosen so that the report fits into one frame of
/// the peer protocol.
pub const REPORT_BYTES_MAX: usize = 312 << 10;

/// The subjects on which the higher layers of one node can ask the other nodes for a report.
///
/// The numbers are sent to peers, so they must not change.
#[derive(Debug, Clone, Copy)]
pub enum Topic {
    /// Which policies a node can run.
    Policies = 0,
    /// What needs attention.
    Attention = 2,
    /// Which callers were denied, and which send requests without a credential.
    Access = 3,
    /// The version of the catalog, the replicated store of policies, bindings and credentials.
    Catalog = 4,
    /// A node's `--auth` setting and its cluster keys.
    Auth = 5,
    /// The health of locks, clients and domains.
    Health = 7,
    /// The figures and events of the last week.
    Journal = 9,
}

type Source = Box<dyn Fn(&[u8]) -> Option<Vec<u8>> + Send + Sync>;

/// For each [`Topic`], the function that writes this node's report.
#[derive(Clone, Default)]
pub(crate) struct Sources(Arc<[OnceLock<Source>; 10]>);

impl Sources {
    pub(crate) fn set(&self, topic: Topic, source: Source) {
        let _ = self.0[topic as usize].set(source);
    }

    /// Writes this node's report on `topic`, on a blocking thread because that may take
    /// milliseconds. Returns `None` if the topic is unknown, or its report is missing or too large.
    pub(crate) async fn report(&self, topic: u8, question: Vec<u8>) -> Option<Vec<u8>> {
        let sources = Arc::clone(&self.0);
        let report = runtime::blocking(move || sources.get(usize::from(topic))?.get()?(&question));
        report.await?.filter(|report| report.len() <= REPORT_BYTES_MAX)
    }
}
