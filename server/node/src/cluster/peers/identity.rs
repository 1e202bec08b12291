//! This node's identity, the addresses of its peers, and which callers it admits.
//!
//! As in Raft, the members are those of the newest membership in the log, committed or not. It is
//! known from the start, before any entry is applied.

use super::PROTOCOLS;
use crate::codec::{Hello, MembershipView, NodeInfo, StatusRequest, Unwelcome};
use crate::config::{NodeConfig, PeerConfig};
use crate::log_end::Site;
use crate::runtime;
use crate::storage::fatal::{Fatal, StorageFault};
use crate::storage::log::LogStore;
use crate::storage::open::Opened;
use crate::storage::open::directory::Barrier;
use crate::storage::state::Shared;
use crate::storage::watermark::Watermark;
use crate::types::{Member, Outdated, TypeConfig};
use openraft::async_runtime::WatchReceiver as _;
use openraft::metrics::RaftServerMetrics;
use openraft::type_config::alias::WatchReceiverOf;
use parking_lot::{Mutex, RwLock};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Once, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// How long a second process under a member's identity is reported.
const TWIN_REMEMBERED: Duration = Duration::from_secs(900);
const ADDRESS_CHARS_MAX: usize = 300;

type RaftMetrics = WatchReceiverOf<TypeConfig, RaftServerMetrics<TypeConfig>>;

pub(crate) struct Identity {
    id: u64,
    info: RwLock<NodeInfo>,
    founders: Option<u32>,
    /// The addresses from `--peers`, by id.
    addresses: BTreeMap<u64, String>,
    shared: Arc<Shared>,
    log: LogStore,
    watermark: Arc<Watermark>,
    /// The addresses that members have announced, by id.
    announced: Mutex<BTreeMap<u64, Member>>,
    /// The process that speaks for each member.
    processes: Mutex<BTreeMap<u64, u64>>,
    /// The addresses that the members had before the whole cluster was moved or copied.
    left_behind: OnceLock<BTreeMap<u64, String>>,
    /// When a second process last called as a member, the member, and the address of that process.
    twin: Mutex<Option<(Instant, u64, String)>>,
    dir: PathBuf,
    fatal: Fatal,
    barred: Once,
    /// Set once Raft runs.
    raft: OnceLock<RaftMetrics>,
    /// Set once this node is found to be too old for its cluster.
    outdated: watch::Sender<Option<Outdated>>,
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
pub(super) enum Admission {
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
        let founders = peers.and_then(founders_checksum);
        Self {
            id: config.id,
            info: RwLock::new(info),
            founders,
            addresses: peers.map(|peers| peers.founders.clone()).unwrap_or_default(),
            shared: opened.shared.clone(),
            log: opened.log.clone(),
            watermark: opened.watermark.clone(),
            barred: Once::new(),
            announced: Mutex::default(),
            processes: Mutex::default(),
            left_behind: OnceLock::new(),
            twin: Mutex::default(),
            dir: config.dir.clone(),
            fatal,
            raft: OnceLock::new(),
            outdated: watch::Sender::new(None),
        }
    }

    /// Reads the membership from Raft, which has published it, from now on.
    pub(crate) fn follow(&self, raft: RaftMetrics) {
        let members = raft.borrow_watched().membership_config.clone();
        let stored = members.nodes().map(|(id, member)| (*id, member.peer.clone())).collect();
        // Otherwise `--advertise-peer` has moved this node, and `--peers` is out of date.
        if self.addresses.get(&self.id) == Some(&self.info().peer) {
            let old =
                self.left_behind.get_or_init(|| left_behind(self.id, &self.addresses, stored));
            if let Some(peers) = self.founders.filter(|_| !old.is_empty()) {
                self.watermark.set_site(self.site().unwrap_or_default().moved_to(peers));
            }
        }
        let _ = self.raft.set(raft);
    }

    pub(crate) fn id(&self) -> u64 {
        self.id
    }

    /// The highest version of commands that this node knows.
    pub(crate) fn knows(&self) -> u16 {
        self.info.read().commands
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

    fn level(&self) -> u16 {
        self.shared.table.read().level()
    }

    /// This node as a member of a cluster.
    pub(crate) fn member(&self) -> Member {
        member_of(&self.info.read())
    }

    /// Records both addresses that a member announces.
    pub(super) fn note(&self, caller: &Caller, info: &NodeInfo) {
        if self.admits(caller) == Admission::Everything {
            self.keep(caller.id, member_of(info));
        }
    }

    /// Records the process, and only its peer address: a starting node connects before it knows its
    /// HTTP address.
    pub(super) fn note_address(&self, id: u64, info: &NodeInfo) {
        if self.is_other_member(id, info.incarnation) {
            let mut processes = self.processes.lock();
            processes.retain(|id, _| self.known(*id).is_some());
            processes.insert(id, info.process());
        }
        let announced = self.announced.lock().get(&id).cloned();
        let Some(Member { http, .. }) = announced.or_else(|| self.known(id)) else { return };
        self.keep(id, Member { http, ..member_of(info) });
    }

    /// Keeps one entry per current member and incarnation. Former members are dropped.
    fn keep(&self, id: u64, member: Member) {
        let is_member = |id: u64, it: &Member| self.is_other_member(id, it.incarnation);
        if member.peer.is_empty() || !is_member(id, &member) {
            return;
        }
        let mut announced = self.announced.lock();
        announced.retain(|id, known| is_member(*id, known));
        announced.insert(id, member);
    }

    /// False until this node is a member itself: its log may end in addresses of long ago.
    fn is_other_member(&self, id: u64, incarnation: u128) -> bool {
        self.member_incarnation(id) == Some(incarnation) && self.known(self.id).is_some()
    }

    /// Where the members are now. No address that was left behind stays for a restart to dial.
    pub(crate) fn announced(&self) -> BTreeMap<u64, Member> {
        let configured = self.left_behind.get().into_iter().flatten().filter_map(|(id, old)| {
            let stored = self.known(*id).filter(|stored| stored.peer == *old)?;
            // Without a port it leads nowhere, until that member calls.
            let peer = self.addresses.get(id).cloned().unwrap_or_else(|| format!("unlisted-{id}"));
            Some((*id, Member { peer, ..stored }))
        });
        let announced = self.announced.lock().clone();
        configured.chain(announced).collect()
    }

    /// The member as which a process calls that does not speak for it yet.
    pub(super) fn unverified(&self, hello: &Hello) -> Option<Member> {
        let is_new = self.processes.lock().get(&hello.from) != Some(&hello.caller.process());
        let is_member = self.is_other_member(hello.from, hello.caller.incarnation);
        self.known(hello.from).filter(|_| is_new && is_member)
    }

    pub(super) fn note_twin(&self, id: u64, address: &str) {
        let address = address.chars().take(ADDRESS_CHARS_MAX).collect();
        *self.twin.lock() = Some((runtime::now(), id, address));
    }

    /// The member as which a second process has called lately, and the address of that process.
    pub(crate) fn twin(&self) -> Option<(u64, String)> {
        let (at, id, address) = self.twin.lock().clone()?;
        (runtime::since(at) < TWIN_REMEMBERED).then_some((id, address))
    }

    /// Member `by` has found another process under this node's identity at `address`.
    pub(super) fn stop_as_copy(&self, by: u64, address: &str) {
        self.stop_barred(format!(
            "node {} already runs at {address}, as node {by} says, so this directory is a copy of \
             its data. For a cluster of its own, use `leasehold backup` and `leasehold restore`. If \
             the other process is the copy, stop it, remove the file `barred` here and start again",
            self.id
        ));
    }

    /// Stops this node, and bars its data directory.
    pub(crate) fn stop_barred(&self, why: String) {
        self.barred.call_once(|| {
            if let Err(cause) = Barrier::put(&self.dir, &why) {
                tracing::error!(%cause, "the data directory could not be barred");
            }
            self.fatal.report(&StorageFault::barred(why));
        });
    }

    fn site(&self) -> Option<Site> {
        self.watermark.end().site
    }

    /// The addresses to try for a peer, the likeliest first. A wrong one is harmless, because the
    /// handshake identifies the node.
    ///
    /// 1. The announced one. Committing it may need the vote of the node that moved.
    /// 2. The one in the newest membership, else `entered`, unless it was left behind.
    /// 3. The configured one, for when most members moved at once.
    pub(super) fn addresses(&self, peer: u64, incarnation: u128, entered: &str) -> Vec<String> {
        let announced = self.announced.lock().get(&peer).cloned();
        let announced = announced.filter(|member| member.incarnation == incarnation);
        let mut addresses: Vec<String> = Vec::with_capacity(3);
        // The caller may have its address from an older membership.
        let stored = self.known(peer).filter(|member| member.incarnation == incarnation);
        let entered = stored.map_or_else(|| entered.to_owned(), |member| member.peer);
        let old = self.left_behind.get().and_then(|old| old.get(&peer));
        let entered = Some(entered).filter(|address| Some(address) != old);
        let all =
            [announced.map(|member| member.peer), entered, self.addresses.get(&peer).cloned()];
        for address in all.into_iter().flatten() {
            if !address.is_empty() && !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        addresses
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
            founders: self.founders.filter(|_| self.is_empty()),
            level: self.level(),
            probe: false,
            site: self.site(),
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
    /// Raft messages from anyone, so that it can found or join a cluster. Raft then judges them by
    /// term and log. Forwarded requests and reads are for members only.
    ///
    /// Source: Ongaro's dissertation (2014), section 4.1.
    pub(super) fn admits(&self, caller: &Caller) -> Admission {
        if let Some(known) = self.member_incarnation(caller.id) {
            let process = self.processes.lock().get(&caller.id).copied();
            let same = known == caller.incarnation && process.is_none_or(|it| it == caller.process);
            return if same { Admission::Everything } else { Admission::Nothing };
        }
        let ours = self.cluster();
        if self.is_empty() || (ours.is_some() && ours == caller.cluster) {
            return Admission::Raft;
        }
        Admission::Nothing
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
    pub(super) fn judge(&self, hello: &Hello) -> Result<u16, Unwelcome> {
        let newest = hello.protocols.1.min(PROTOCOLS.1);
        if newest < hello.protocols.0.max(PROTOCOLS.0) {
            return Err(Unwelcome::Protocol(PROTOCOLS.0, PROTOCOLS.1));
        }
        if hello.to != self.id {
            return Err(Unwelcome::OtherNode(self.id));
        }
        if !self.same_cluster(hello.cluster) {
            return Err(Unwelcome::OtherCluster);
        }
        if self.is_other_incarnation(hello.from, hello.caller.incarnation) {
            return Err(Unwelcome::OtherIncarnation(hello.from));
        }
        if self.site().zip(hello.site).is_some_and(|(ours, theirs)| ours != theirs) {
            return Err(Unwelcome::OtherSite);
        }
        self.same_commands(hello)?;
        match (self.founders.filter(|_| self.is_empty()), hello.founders) {
            (Some(ours), Some(theirs)) if ours != theirs => Err(Unwelcome::OtherFounders),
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
        let level = self.level();
        if hello.caller.commands < level {
            return Err(Unwelcome::Commands(level));
        }
        if hello.level <= self.knows() {
            return Ok(());
        }
        // Trust a non-member's level only while this node is empty.
        if self.is_empty() || self.member_incarnation(hello.from).is_some() {
            self.require_version(hello.level);
        }
        Err(Unwelcome::Commands(hello.level))
    }

    fn is_other_incarnation(&self, peer: u64, incarnation: u128) -> bool {
        self.member_incarnation(peer).is_some_and(|known| known != incarnation)
    }
}

pub(crate) fn member_of(info: &NodeInfo) -> Member {
    Member { http: info.http.clone(), peer: info.peer.clone(), incarnation: info.incarnation }
}

/// The `stored` addresses, if `configured` moves this node and every other member that it lists.
/// Otherwise `--peers` may just be out of date, or some members stay where they are.
fn left_behind(
    id: u64,
    configured: &BTreeMap<u64, String>,
    stored: BTreeMap<u64, String>,
) -> BTreeMap<u64, String> {
    let mut listed = stored.iter().filter_map(|(id, old)| Some((*id, configured.get(id)? != old)));
    let is_listed = listed.clone().any(|(it, _)| it == id) && listed.clone().count() > 1;
    if is_listed && listed.all(|(_, moved)| moved) { stored } else { BTreeMap::new() }
}

/// Equal on nodes that are configured with the same founders.
fn founders_checksum(peers: &PeerConfig) -> Option<u32> {
    let text: Vec<String> =
        peers.founders.iter().map(|(id, address)| format!("{id}={address}")).collect();
    (!text.is_empty()).then(|| crc32fast::hash(text.join(",").as_bytes()))
}
