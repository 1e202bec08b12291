//! This node's identity, and which callers it trusts.
//!
//! Every peer connection begins with a *greeting*, in which the caller names its cluster, its node
//! id and its *incarnation*: a random number that is new for each data directory, and so reveals a
//! member that has lost its data. This module builds this node's greeting and checks those of
//! callers. It also compares the *command versions*, the formats of log entries that each side can
//! apply.
//!
//! As in Raft, the members are those of the newest membership in the log, committed or not. So a
//! starting node knows its members before it has applied any entry.

mod addresses;

use super::PROTOCOLS;
use super::pool::Pools;
use crate::cluster::reporter::Connections;
use crate::codec::{
    Hello, MembershipView, MoveAuthor, NodeInfo, Notes, Reached, StatusRequest, Unwelcome,
};
use crate::config::NodeConfig;
use crate::quorum::Quorum;
use crate::runtime;
use crate::storage::fatal::{Fatal, StorageFault};
use crate::storage::log::LogStore;
use crate::storage::open::Opened;
use crate::storage::open::directory::Barrier;
use crate::storage::state::Shared;
use crate::token_jump::TokenJump;
use crate::types::{LogId, Member, Outdated, TypeConfig};
use leasehold_core::Command;
use openraft::async_runtime::WatchReceiver as _;
use openraft::metrics::RaftServerMetrics;
use openraft::type_config::alias::WatchReceiverOf;
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Once, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::watch;

type RaftMetrics = WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>;

pub(crate) struct Identity {
    id: u64,
    pub(super) keys: super::link::Keys,
    pub(crate) pools: Pools,
    info: RwLock<NodeInfo>,
    /// The operator's cap on the cluster's command version (`--command-version-max`).
    command_version_max: Option<u16>,
    /// A checksum of the configured initial members. Two empty nodes talk only if their checksums
    /// agree.
    initial_members: Option<u32>,
    /// The addresses from `--peers`, by id.
    addresses: BTreeMap<u64, String>,
    /// The members' new addresses, after an admin has confirmed that the whole cluster has moved.
    /// Nodes with automatic ids use these in place of `--peers`.
    moved_to: OnceLock<BTreeMap<u64, String>>,
    shared: Arc<Shared>,
    pub(crate) log: LogStore,
    /// The addresses that members have announced, by id.
    announced: Mutex<BTreeMap<u64, Member>>,
    /// For each member, the address at which some other member reports that it reaches that member.
    hearsay: Mutex<BTreeMap<u64, Reached>>,
    /// The admin who has confirmed, at this node, that the cluster has moved to new addresses. It
    /// is kept for the audit record.
    move_author: Mutex<Option<MoveAuthor>>,
    /// For each member, the one process that this node currently accepts as that member (C2 in
    /// `copies`).
    processes: Mutex<BTreeMap<u64, Process>>,
    /// The addresses that the members had before the whole cluster was moved or copied. They are
    /// never dialled, because the original cluster may still run there.
    left_behind: OnceLock<BTreeMap<u64, String>>,
    /// If the whole cluster has moved: the log id of the membership before the move, and a checksum
    /// of its addresses. See [`Hello::moved_from`].
    moved_from: OnceLock<(LogId, u32)>,
    /// The last time that a second process claimed to be a member which was already running: when,
    /// the member's id, and the second process's address.
    twin: Mutex<Option<(Instant, u64, String)>>,
    /// When a node of another cluster last called, and its address.
    foreign_caller: Mutex<Option<(Instant, String)>>,
    dir: PathBuf,
    fatal: Fatal,
    /// Lets `stop_barred` act only once. It stops the node, and writes the file `barred`, which
    /// prevents a restart on this data directory.
    barred: Once,
    /// Raft's metrics, from which the newest membership is read. Set once Raft runs.
    raft: OnceLock<RaftMetrics>,
    /// Set once this node is found to be too old for its cluster.
    outdated: watch::Sender<Option<Outdated>>,
}

#[derive(Debug, Clone, Copy)]
struct Process {
    id: u64,
    first_seen: Instant,
}

/// The caller named in a handshake.
#[derive(Debug, Clone, Copy)]
pub(super) struct Caller {
    id: u64,
    incarnation: u128,
    process: u64,
    cluster: Option<[u8; 16]>,
}

impl From<&Hello> for Caller {
    fn from(hello: &Hello) -> Self {
        let Hello { from, cluster, .. } = *hello;
        let (incarnation, process) = (hello.caller.incarnation, hello.caller.process());
        Self { id: from, incarnation, process, cluster }
    }
}

/// Which requests a caller may send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Trust {
    /// The caller is a member, and may send any request.
    Everything,
    /// The caller may be a member that this node does not know of yet. It may send Raft messages,
    /// but may not forward requests or read.
    Raft,
    /// The caller is not accepted as a member, and may only ask for this node's status.
    Nothing,
}

impl std::fmt::Debug for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Identity").field("id", &self.id).finish_non_exhaustive()
    }
}

impl Connections for Identity {
    fn uncallable_for(&self, member: u64) -> Option<Duration> {
        self.pools.uncallable_for(member)
    }

    fn notes(&self) -> Notes {
        Notes { reached: self.pools.reached(), move_confirmed_by: self.unrecorded_move() }
    }
}

impl Identity {
    pub(crate) fn new(config: &NodeConfig, opened: &Opened, fatal: Fatal) -> Self {
        let peers = config.peers.as_ref();
        let info = NodeInfo {
            incarnation: opened.incarnation,
            commands: config.commands,
            http: config.http.clone(),
            peer: peers.map(|peers| peers.advertise.clone()).unwrap_or_default(),
            run: runtime::random() as u64,
        };
        let initial_members = initial_members_checksum(config);
        Self {
            id: opened.node,
            keys: config.keys.clone(),
            pools: Pools::default(),
            info: RwLock::new(info),
            command_version_max: config.command_version_max,
            initial_members,
            addresses: peers.map(|peers| peers.initial_members.clone()).unwrap_or_default(),
            moved_to: OnceLock::new(),
            shared: opened.shared.clone(),
            log: opened.log.clone(),
            moved_from: OnceLock::new(),
            barred: Once::new(),
            announced: Mutex::default(),
            hearsay: Mutex::default(),
            move_author: Mutex::default(),
            processes: Mutex::default(),
            left_behind: OnceLock::new(),
            twin: Mutex::default(),
            foreign_caller: Mutex::default(),
            dir: config.dir.clone(),
            fatal,
            raft: OnceLock::new(),
            outdated: watch::Sender::new(None),
        }
    }

    /// Makes this node read the membership from Raft's metrics from now on. Call this only after
    /// Raft has published its membership there.
    pub(crate) fn follow(&self, raft: RaftMetrics) {
        self.notice_move(&raft.borrow_watched().membership_config.clone());
        let _ = self.raft.set(raft);
    }

    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    /// The highest command version that this node can apply.
    pub(crate) fn knows(&self) -> u16 {
        self.info.read().commands
    }

    /// The lowest command version at which this node serves. It refuses peers that do not support
    /// this version.
    pub(crate) fn command_version_min(&self) -> u16 {
        // The result is below `OLDEST_SERVED` only in tests, in which a node pretends to be an old
        // release.
        self.knows().min(Command::OLDEST_SERVED)
    }

    /// The highest command version that this node lets the cluster rise to.
    pub(crate) fn command_version_max(&self) -> u16 {
        let wanted = self.command_version_max.unwrap_or(u16::MAX);
        wanted.clamp(self.command_version_min(), self.knows())
    }

    /// What this node says about itself when it answers a greeting.
    ///
    /// A leader of any release raises the cluster's command version to what these answers allow. So
    /// the answer names the version as capped by `--command-version-max`. The greetings that this
    /// node sends name the uncapped version, so that a cluster which is already above the cap still
    /// admits the node.
    pub(super) fn welcome_info(&self) -> NodeInfo {
        NodeInfo { commands: self.command_version_max(), ..self.info() }
    }

    /// Returns a channel that changes once, if this node turns out to be too old for its cluster's
    /// command version.
    pub(crate) fn outdated(&self) -> watch::Receiver<Option<Outdated>> {
        self.outdated.subscribe()
    }

    /// Marks this node as outdated if it cannot apply the command version `needs`. An outdated node
    /// stops.
    pub(super) fn require_version(&self, needs: u16) {
        let knows = self.knows();
        if needs > knows {
            self.outdated.send_if_modified(|outdated| {
                let first = outdated.is_none();
                outdated.get_or_insert(Outdated { needs, knows });
                first
            });
        }
    }

    fn command_version(&self) -> u16 {
        self.shared.table.read().command_version()
    }

    /// This node as a member of a cluster.
    pub(crate) fn member(&self) -> Member {
        member_of(&self.info.read())
    }

    /// Stops this node, and writes `why` to the file `barred`, which prevents a restart on this
    /// data directory.
    pub(crate) fn stop_barred(&self, why: String) {
        self.barred.call_once(|| {
            self.bar(&why);
            self.fatal.report(&StorageFault::barred(why));
        });
    }

    /// Writes `why` to the file `barred`, which prevents a restart on this data directory. The
    /// caller must stop the node.
    pub(crate) fn bar(&self, why: &str) {
        if let Err(cause) = Barrier::put(&self.dir, why) {
            tracing::error!(
                %cause,
                "could not write the file `barred`, so nothing prevents a restart on this data \
                 directory: do not start a node on it"
            );
        }
    }

    /// Records on disk that this node has been a member. If a later membership lacks the node, this
    /// tells whether it was removed or was never added.
    pub(crate) fn note_membership(&self) {
        self.log.note_member();
    }

    /// Whether this node is known to have been a member, in this or an earlier run.
    pub(crate) fn was_member(&self) -> bool {
        self.log.was_member()
    }

    /// A status request, which also announces this node's addresses.
    pub(crate) fn status_request(&self) -> StatusRequest {
        StatusRequest { from: self.id, info: self.info() }
    }

    pub(super) fn hello(&self, to: u64) -> Hello {
        Hello {
            protocols: PROTOCOLS,
            cluster: self.cluster(),
            from: self.id,
            to,
            caller: self.info(),
            initial_members: self.initial_members.filter(|_| self.is_empty()),
            command_version: self.command_version(),
            probe: false,
            moved_from: self.moved_from.get().copied(),
        }
    }

    pub(super) fn info(&self) -> NodeInfo {
        self.info.read().clone()
    }

    /// Whether the log has never had an entry.
    pub(crate) fn is_empty(&self) -> bool {
        self.log.last_index().is_none()
    }

    fn cluster(&self) -> Option<[u8; 16]> {
        self.shared.table.read().cluster().map(|cluster| cluster.0.to_be_bytes())
    }

    fn member_incarnation(&self, id: u64) -> Option<u128> {
        self.known(id).map(|member| member.incarnation)
    }

    pub(super) fn is_voter(&self, id: u64) -> bool {
        let votes = |raft: &RaftMetrics| {
            raft.borrow_watched().membership_config.voter_ids().any(|it| it == id)
        };
        self.raft.get().is_some_and(votes)
    }

    /// Whether this node's Raft currently regards the node `id` as the leader.
    pub(super) fn follows(&self, id: u64) -> bool {
        self.raft.get().is_some_and(|raft| raft.borrow_watched().current_leader == Some(id))
    }

    /// Whether the other voters could form a quorum without this node. If they cannot, as in a
    /// cluster of two, no other leader can be elected without this node knowing.
    fn is_dispensable(&self) -> bool {
        self.raft.get().is_some_and(|raft| {
            let quorum = Quorum::of(raft.borrow_watched().membership_config.membership());
            quorum.may_have_been_met_by(|id| id != self.id)
        })
    }

    /// Whether this node, as the leader, must wait for a quorum's confirmation before it sends to a
    /// voter that has restarted ([W4](crate::cluster::witness)).
    ///
    /// The rule only serves to detect a cold start. So it is not needed if the token jump is off,
    /// or if no other leader can have been elected without this node.
    pub(crate) fn screens_processes(&self) -> bool {
        self.is_dispensable() && TokenJump::of(&self.shared.table.read()) == TokenJump::On
    }

    /// The id of the process that this node accepts as `member`, and when this node first met that
    /// process.
    pub(crate) fn process_of(&self, member: u64) -> Option<(u64, Instant)> {
        self.processes.lock().get(&member).map(|process| (process.id, process.first_seen))
    }

    /// Looks a node up in the newest membership.
    fn known(&self, id: u64) -> Option<Member> {
        match self.raft.get() {
            Some(raft) => raft.borrow_watched().membership_config.get_node(&id).cloned(),
            None => self.shared.membership().membership().get_node(&id).cloned(),
        }
    }

    /// Decides by the current membership what a caller may send.
    ///
    /// A non-member that names this cluster may send Raft messages: a lagging node may learn of new
    /// members only from one of them, and their election may need its vote. An empty node accepts
    /// Raft messages from anyone, so that it can bootstrap or join a cluster. Raft then checks them
    /// by term and log. Forwarded requests and reads are for members only.
    ///
    /// Source: Ongaro's dissertation (2014), section 4.1.
    pub(super) fn trusts(&self, caller: &Caller) -> Trust {
        if let Some(known) = self.member_incarnation(caller.id) {
            let process = self.processes.lock().get(&caller.id).map(|it| it.id);
            let same = known == caller.incarnation && process.is_none_or(|it| it == caller.process);
            return if same { Trust::Everything } else { Trust::Nothing };
        }
        let ours = self.cluster();
        if self.is_empty() || (ours.is_some() && ours == caller.cluster) {
            return Trust::Raft;
        }
        Trust::Nothing
    }

    /// This node's cluster, and whether the caller is a member of it.
    pub(super) fn membership_view(&self, caller: u64) -> MembershipView {
        MembershipView {
            empty: self.is_empty(),
            cluster: self.cluster(),
            member: self.member_incarnation(caller).is_some(),
        }
    }

    /// Checks a handshake and returns the protocol version to use.
    pub(super) fn check_greeting(&self, hello: &Hello) -> Result<u16, Unwelcome> {
        let newest = hello.protocols.1.min(PROTOCOLS.1);
        if newest < hello.protocols.0.max(PROTOCOLS.0) {
            return Err(Unwelcome::Protocol(PROTOCOLS.0, PROTOCOLS.1));
        }
        if hello.to != self.id {
            return Err(Unwelcome::OtherNode(self.id));
        }
        if !self.same_cluster(hello.cluster) {
            return Err(Unwelcome::OtherCluster { standing: None });
        }
        if self.is_other_incarnation(hello.from, hello.caller.incarnation) {
            return Err(Unwelcome::OtherIncarnation(hello.from));
        }
        if hello.moved_from.is_some_and(|from| self.is_fork(from)) {
            return Err(Unwelcome::Forked);
        }
        self.same_commands(hello)?;
        match (self.initial_members.filter(|_| self.is_empty()), hello.initial_members) {
            (Some(ours), Some(theirs)) if ours != theirs => Err(Unwelcome::OtherInitialMembers),
            _ => Ok(newest),
        }
    }

    /// Whether this node may talk to a peer of the cluster `other`. It may unless both have a
    /// cluster and the two differ: a node without a cluster may be about to join one.
    pub(super) fn same_cluster(&self, other: Option<[u8; 16]>) -> bool {
        match (self.cluster(), other) {
            (Some(ours), Some(theirs)) => ours == theirs,
            _ => true,
        }
    }

    /// Checks that the caller and this node can each apply the commands in the other's log. The
    /// caller must also support the version to which this node would raise the cluster if it became
    /// the leader.
    fn same_commands(&self, hello: &Hello) -> Result<(), Unwelcome> {
        let command_version = self.command_version();
        if hello.caller.commands < command_version {
            return Err(Unwelcome::Commands(command_version));
        }
        if hello.caller.commands < self.command_version_min() {
            return Err(Unwelcome::TooOld);
        }
        if hello.command_version <= self.knows() {
            return Ok(());
        }
        // This node is too old for the caller's log. That stops the node only if the caller is a
        // member, or if the node is empty and so knows no members. Otherwise any stranger could
        // stop it by claiming a high command version.
        if self.is_empty() || self.member_incarnation(hello.from).is_some() {
            self.require_version(hello.command_version);
        }
        Err(Unwelcome::Commands(hello.command_version))
    }

    fn is_other_incarnation(&self, peer: u64, incarnation: u128) -> bool {
        self.member_incarnation(peer).is_some_and(|known| known != incarnation)
    }
}

pub(crate) fn member_of(info: &NodeInfo) -> Member {
    Member { http: info.http.clone(), peer: info.peer.clone(), incarnation: info.incarnation }
}

/// A checksum that is equal on nodes which are configured with the same initial members. `None` if
/// no initial members are configured.
fn initial_members_checksum(config: &NodeConfig) -> Option<u32> {
    let initial_members = config.peers.as_ref()?.initial_members.iter();
    let mut text: Vec<String> =
        initial_members.map(|(id, address)| format!("{id}={address}")).collect();
    if config.has_auto_id() {
        text.clone_from(&config.join);
        text.sort();
        // The token floors must agree too. Any initial member may become the first leader, and only
        // the leader's floor is applied.
        text.push(format!("{:?}", config.token_floor.promise()));
    }
    (!text.is_empty()).then(|| crc32fast::hash(text.join(",").as_bytes()))
}
