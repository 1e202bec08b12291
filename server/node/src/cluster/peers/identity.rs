//! This node's identity, and which callers it trusts.
//!
//! As in Raft, the members are those of the newest membership in the log, committed or not. It is
//! known from the start, before any entry is applied.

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
    command_version_max: Option<u16>,
    initial_members: Option<u32>,
    /// The addresses from `--peers`, by id.
    addresses: BTreeMap<u64, String>,
    /// The addresses of a confirmed move. With automatic ids they take the place of `--peers`.
    moved_to: OnceLock<BTreeMap<u64, String>>,
    shared: Arc<Shared>,
    pub(crate) log: LogStore,
    /// The addresses that members have announced, by id.
    announced: Mutex<BTreeMap<u64, Member>>,
    /// Where other members say that they reach a member, by its id.
    hearsay: Mutex<BTreeMap<u64, Reached>>,
    /// The admin who has confirmed a move at this node.
    move_author: Mutex<Option<MoveAuthor>>,
    /// The process that speaks for each member.
    processes: Mutex<BTreeMap<u64, Process>>,
    /// The addresses that the members had before the whole cluster was moved or copied.
    left_behind: OnceLock<BTreeMap<u64, String>>,
    /// See [`Hello::moved_from`].
    moved_from: OnceLock<(LogId, u32)>,
    /// When a second process last called as a member, the member, and the address of that process.
    twin: Mutex<Option<(Instant, u64, String)>>,
    /// When a node of another cluster last called, and its address.
    foreign_caller: Mutex<Option<(Instant, String)>>,
    dir: PathBuf,
    fatal: Fatal,
    barred: Once,
    /// Set once Raft runs.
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
    /// A member.
    Everything,
    /// Perhaps a member that this node does not know of yet.
    Raft,
    /// A stranger.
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

    /// Reads the membership from Raft, which has published it, from now on.
    pub(crate) fn follow(&self, raft: RaftMetrics) {
        self.notice_move(&raft.borrow_watched().membership_config.clone());
        let _ = self.raft.set(raft);
    }

    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    /// The highest version of commands that this node knows.
    pub(crate) fn knows(&self) -> u16 {
        self.info.read().commands
    }

    /// The highest command version that this node lets the cluster rise to.
    pub(crate) fn command_version_max(&self) -> u16 {
        self.knows().min(self.command_version_max.unwrap_or(u16::MAX))
    }

    /// What this node answers to a greeting. A leader of any release raises the command version by these
    /// answers. The node's own greetings name all that it knows, so that a cluster which is already
    /// at a higher command version still admits it.
    pub(super) fn welcome_info(&self) -> NodeInfo {
        NodeInfo { commands: self.command_version_max(), ..self.info() }
    }

    /// Changes once, if this node is found to be too old for its cluster.
    pub(crate) fn outdated(&self) -> watch::Receiver<Option<Outdated>> {
        self.outdated.subscribe()
    }

    /// Marks this node as outdated, which stops it, if it lacks the command version `needs`.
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

    /// Stops this node, and bars its data directory.
    pub(crate) fn stop_barred(&self, why: String) {
        self.barred.call_once(|| {
            self.bar(&why);
            self.fatal.report(&StorageFault::barred(why));
        });
    }

    /// Bars the data directory. The caller stops the node.
    pub(crate) fn bar(&self, why: &str) {
        if let Err(cause) = Barrier::put(&self.dir, why) {
            tracing::error!(
                %cause,
                "could not write the file `barred`, so nothing prevents a restart on this data \
                 directory: do not start a node on it"
            );
        }
    }

    /// Persists that this node has been a member. Only such a node can have been removed.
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

    /// Whether a quorum can do without this node. If not, no leader is elected without its knowledge.
    fn is_dispensable(&self) -> bool {
        self.raft.get().is_some_and(|raft| {
            let quorum = Quorum::of(raft.borrow_watched().membership_config.membership());
            quorum.may_have_been_met_by(|id| id != self.id)
        })
    }

    /// Whether this node, as the leader, must admit each new process of a voter ([W4](crate::cluster::witness)).
    pub(crate) fn screens_processes(&self) -> bool {
        self.is_dispensable() && TokenJump::of(&self.shared.table.read()) == TokenJump::On
    }

    /// The process that speaks for a member, and when this node first saw it.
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
    /// Raft messages from anyone, so that it can bootstrap or join a cluster. Raft then checks them by
    /// term and log. Forwarded requests and reads are for members only.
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

    /// A node that belongs to no cluster yet may be about to join one.
    pub(super) fn same_cluster(&self, other: Option<[u8; 16]>) -> bool {
        match (self.cluster(), other) {
            (Some(ours), Some(theirs)) => ours == theirs,
            _ => true,
        }
    }

    /// Checks that each side knows the commands that the other's log may hold.
    fn same_commands(&self, hello: &Hello) -> Result<(), Unwelcome> {
        let command_version = self.command_version();
        if hello.caller.commands < command_version {
            return Err(Unwelcome::Commands(command_version));
        }
        if hello.command_version <= self.knows() {
            return Ok(());
        }
        // Trust a non-member's command version only while this node is empty.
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

/// Equal on nodes that are configured with the same initial members.
fn initial_members_checksum(config: &NodeConfig) -> Option<u32> {
    let initial_members = config.peers.as_ref()?.initial_members.iter();
    let mut text: Vec<String> =
        initial_members.map(|(id, address)| format!("{id}={address}")).collect();
    if config.has_auto_id() {
        text.clone_from(&config.join);
        text.sort();
        // Any initial member may be the first leader, and only that one's floor counts.
        text.push(format!("{:?}", config.token_floor.promise()));
    }
    (!text.is_empty()).then(|| crc32fast::hash(text.join(",").as_bytes()))
}
