//! Tracks the address of each other member, and which process this node accepts as that member.
//! `copies` has the rules for processes.
//!
//! Status requests and greetings carry the sender's address. So a node that has moved is found at
//! once, and the leader then stores its new address in the membership. A peer is dialled at the
//! address that it has announced, the one in the membership, the one in the settings, and the one
//! at which other members reach it. A wrong address does no harm, because the node there answers
//! with its id, incarnation and cluster.
//!
//! A member's *incarnation* is a random number that is new for each data directory. A *move* is a
//! restart of the whole cluster at new addresses. A *twin* is a second process that claims to be a
//! running member, because it runs on a copy of that member's directory.

use super::{Caller, Identity, Process, Trust, member_of};
use crate::codec::{Hello, MoveAuthor, NodeInfo, Reached};
use crate::runtime;
use crate::types::{LogId, Member, StoredMembership};
use openraft::async_runtime::WatchReceiver as _;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// For how long this node keeps reporting that a second process has claimed to be a member.
const TWIN_REMEMBERED: Duration = Duration::from_secs(900);
/// For how long this node remembers a caller from another cluster. A node that is refused calls
/// again every two seconds, so it is remembered for as long as it runs.
const CALLER_REMEMBERED: Duration = Duration::from_secs(30);
const ADDRESS_CHARS_MAX: usize = 300;

impl Identity {
    fn configured(&self) -> &BTreeMap<u64, String> {
        self.moved_to.get().unwrap_or(&self.addresses)
    }

    /// Adopts the addresses of a confirmed move, as if this node had been started with them in
    /// `--peers`. Only the first call has an effect.
    pub(crate) fn take_move(&self, addresses: BTreeMap<u64, String>, members: &StoredMembership) {
        if self.moved_to.set(addresses).is_ok() {
            self.notice_move(members);
        }
    }

    pub(crate) fn has_taken_move(&self) -> bool {
        self.moved_to.get().is_some()
    }

    pub(crate) fn note_move_author(&self, author: MoveAuthor) {
        *self.move_author.lock() = Some(author);
    }

    /// The admin who has confirmed this node's move. `None` once the membership has the node's new
    /// address.
    pub(crate) fn unrecorded_move(&self) -> Option<MoveAuthor> {
        let author = self.move_author.lock().clone()?;
        (self.known(self.id)?.peer != self.info().peer).then_some(author)
    }

    /// Records the address at which another member says that it reaches a third member.
    ///
    /// Two members that have both moved know only each other's old addresses. They can find each
    /// other through a member that reaches both.
    pub(crate) fn note_hearsay(&self, reached: &Reached) {
        let is_plausible = reached.peer.len() <= ADDRESS_CHARS_MAX;
        if is_plausible && self.is_other_member(reached.id, reached.incarnation) {
            let mut hearsay = self.hearsay.lock();
            hearsay.retain(|id, known| self.is_other_member(*id, known.incarnation));
            hearsay.insert(reached.id, reached.clone());
        }
    }

    /// Detects that the whole cluster has been moved or copied, by comparing `--peers` with the
    /// addresses in `members`. If it has, this records the old addresses, which are then never
    /// dialled (C3 in `copies`).
    pub(super) fn notice_move(&self, members: &StoredMembership) {
        let stored = members.nodes().map(|(id, member)| (*id, member.peer.clone())).collect();
        // `--peers` counts only if it lists this node at its actual address. If it does not,
        // `--advertise-peer` has moved this node, and `--peers` is out of date.
        if self.configured().get(&self.id) == Some(&self.info().peer) {
            let old =
                self.left_behind.get_or_init(|| left_behind(self.id, self.configured(), stored));
            let committed = self.shared.membership();
            if let Some(id) = committed.log_id().filter(|_| !old.is_empty()) {
                let _ = self.moved_from.set((id, addresses_checksum(&committed)));
            }
        }
    }

    /// Whether a caller's data directory comes from a separate copy of this cluster (C3 in
    /// `copies`).
    ///
    /// The caller says that its whole cluster has moved, and names the membership that it had
    /// before: its log id `from`, and a `checksum` of its addresses. A real member that is late for
    /// a move names a membership that this cluster once had. So one that this cluster never had
    /// must come from a copy.
    ///
    /// This node can judge that only if it runs at the address that its own log gives it (`stays`).
    /// It has then taken part in every move, and has had every such membership. A node that is
    /// itself moving cannot tell, and returns false.
    pub(super) fn is_fork(&self, (from, checksum): (LogId, u32)) -> bool {
        let Some(raft) = self.raft.get() else { return false };
        let ours = raft.borrow_watched().membership_config.clone();
        let stays = ours.get_node(&self.id).is_some_and(|own| own.peer == self.info().peer)
            && self.left_behind.get().is_none_or(BTreeMap::is_empty);
        stays
            && match Some(from).cmp(ours.log_id()) {
                Ordering::Greater => true,
                Ordering::Equal => checksum != addresses_checksum(&ours),
                Ordering::Less => !self.log.holds(from),
            }
    }

    /// Records the peer address and the HTTP address that a member announces in its status request,
    /// and that its ping has arrived. Does nothing if the caller is not a member.
    pub(in crate::cluster::peers) fn note(&self, caller: &Caller, info: &NodeInfo) {
        if self.trusts(caller) == Trust::Everything {
            self.keep(caller.id, member_of(info));
            if let Some(pool) = self.pools.of(caller.id) {
                pool.note_ping();
            }
        }
    }

    /// After a handshake, accepts the peer's process as the member `id` (C2 in `copies`), and
    /// records its peer address. If the process is a new one, the connections to the old process
    /// are given up.
    ///
    /// The HTTP address in the handshake is ignored, because a starting node connects to its peers
    /// before it knows that address.
    pub(in crate::cluster::peers) fn note_address(&self, id: u64, info: &NodeInfo) {
        if self.is_other_member(id, info.incarnation) {
            let mut processes = self.processes.lock();
            processes.retain(|id, _| self.known(*id).is_some());
            let is_replaced = processes.get(&id).is_some_and(|known| known.id != info.process());
            if is_replaced || !processes.contains_key(&id) {
                processes.insert(id, Process { id: info.process(), first_seen: runtime::now() });
            }
            drop(processes);
            if let Some(pool) = self.pools.of(id).filter(|_| is_replaced) {
                pool.abandon_connections();
            }
        }
        let announced = self.announced.lock().get(&id).cloned();
        let Some(Member { http, .. }) = announced.or_else(|| self.known(id)) else { return };
        self.keep(id, Member { http, ..member_of(info) });
    }

    /// Stores the addresses that a current member has announced, and forgets those of former
    /// members.
    fn keep(&self, id: u64, member: Member) {
        let is_member = |id: u64, it: &Member| self.is_other_member(id, it.incarnation);
        if member.peer.is_empty() || !is_member(id, &member) {
            return;
        }
        let mut announced = self.announced.lock();
        announced.retain(|id, known| is_member(*id, known));
        announced.insert(id, member);
    }

    /// Whether the newest membership has a member with this id and incarnation.
    ///
    /// This is always false until this node is a member itself. A joining node receives the log
    /// from its beginning, so its newest membership may be an old one with outdated addresses.
    fn is_other_member(&self, id: u64, incarnation: u128) -> bool {
        self.member_incarnation(id) == Some(incarnation) && self.known(self.id).is_some()
    }

    /// The current addresses of the members, for the leader to store in the membership.
    ///
    /// These are the addresses that the members have announced. After a move of the whole cluster,
    /// a member that has not called yet gets its configured address, or a placeholder. Its old
    /// address must not stay in the membership, or a restarted node would dial the cluster that it
    /// was copied from.
    pub(crate) fn announced(&self) -> BTreeMap<u64, Member> {
        let configured = self.left_behind.get().into_iter().flatten().filter_map(|(id, old)| {
            let stored = self.known(*id).filter(|stored| stored.peer == *old)?;
            // The placeholder has no port, so it cannot be dialled. It is replaced when that member
            // calls and announces its address.
            let peer =
                self.configured().get(id).cloned().unwrap_or_else(|| format!("unlisted-{id}"));
            Some((*id, Member { peer, ..stored }))
        });
        let announced = self.announced.lock().clone();
        configured.chain(announced).collect()
    }

    /// Whether `info` describes a process that this node has not accepted as the member `id`.
    pub(in crate::cluster::peers) fn is_new_process(&self, id: u64, info: &NodeInfo) -> bool {
        self.first_seen(id, info.process()).is_none()
    }

    /// When this node first met `process`. `None` unless that is the process which it accepts as
    /// the member `id`.
    pub(in crate::cluster::peers) fn first_seen(&self, id: u64, process: u64) -> Option<Instant> {
        let known = *self.processes.lock().get(&id)?;
        (known.id == process).then_some(known.first_seen)
    }

    /// The member that the caller claims to be, if the caller's process is new and must first be
    /// checked for being a copy (C1 in `copies`). `None` for a known process or a non-member.
    pub(in crate::cluster::peers) fn unverified(&self, hello: &Hello) -> Option<Member> {
        let is_new = self.is_new_process(hello.from, &hello.caller);
        let is_member = self.is_other_member(hello.from, hello.caller.incarnation);
        self.known(hello.from).filter(|_| is_new && is_member)
    }

    pub(in crate::cluster::peers) fn note_twin(&self, id: u64, address: &str) {
        let address = address.chars().take(ADDRESS_CHARS_MAX).collect();
        *self.twin.lock() = Some((runtime::now(), id, address));
    }

    /// If a second process has recently claimed to be a running member: that member's id, and the
    /// second process's address.
    pub(crate) fn twin(&self) -> Option<(u64, String)> {
        let (at, id, address) = self.twin.lock().clone()?;
        (runtime::since(at) < TWIN_REMEMBERED).then_some((id, address))
    }

    /// Remembers the caller's address if the caller belongs to another cluster. This node later
    /// calls back to find out whether that cluster is a rival, or one that this node belonged to
    /// before it lost its data.
    pub(in crate::cluster::peers) fn note_if_foreign(&self, hello: &Hello) {
        let address = &hello.caller.peer;
        // An address with a slash could be a URL. This node would call a URL with its own
        // credentials, so a stranger must not be able to supply one.
        let is_plausible =
            (1..=ADDRESS_CHARS_MAX).contains(&address.len()) && !address.contains('/');
        let will_bootstrap_alone = self.addresses.len() == 1 && self.is_empty();
        // An empty node that is about to bootstrap alone takes note only of callers that address it
        // as their member. A probe proves nothing: its cluster may merely list this address, and
        // have its own node with this id elsewhere.
        let is_taken_for_member = hello.to == self.id && !hello.probe;
        let is_foreign =
            (will_bootstrap_alone && is_taken_for_member) || !self.same_cluster(hello.cluster);
        if is_plausible && is_foreign {
            *self.foreign_caller.lock() = Some((runtime::now(), address.clone()));
        }
    }

    /// The address of a node of another cluster that has called lately.
    pub(crate) fn foreign_caller(&self) -> Option<String> {
        let (at, address) = self.foreign_caller.lock().clone()?;
        (runtime::since(at) < CALLER_REMEMBERED).then_some(address)
    }

    /// Stops this node and bars its directory, because it is a copy: the member `by` has found
    /// another process with this node's identity at `address`.
    pub(in crate::cluster::peers) fn stop_as_copy(&self, by: u64, address: &str) {
        self.stop_barred(format!(
            "node {} already runs at {address}, as node {by} reports, so this data directory is a \
             copy of that node's data. To make a separate cluster, use `leasehold backup` and \
             `leasehold restore`. If the other process is the copy, stop it, remove the file \
             `barred` from this directory and start again",
            self.id
        ));
    }

    /// The addresses to try for a peer, the likeliest first. A wrong address is harmless, because
    /// the handshake identifies the node.
    ///
    /// 1. The address that the peer has announced. It must be used before it is committed, because
    ///    that commit may need the peer's own vote.
    /// 2. The address in the newest membership, or `entered` if the peer is not in that membership.
    /// 3. The address in the settings, which helps when most members have moved at once.
    /// 4. The address at which another member reaches the peer.
    ///
    /// After a move of the whole cluster, 2 and 4 are skipped if they are the peer's old address.
    pub(in crate::cluster::peers) fn addresses(
        &self,
        peer: u64,
        incarnation: u128,
        entered: &str,
    ) -> Vec<String> {
        let announced = self.announced.lock().get(&peer).cloned();
        let announced = announced.filter(|member| member.incarnation == incarnation);
        let mut addresses: Vec<String> = Vec::new();
        // The newest membership takes precedence, because `entered` may come from an older one.
        let stored = self.known(peer).filter(|member| member.incarnation == incarnation);
        let entered = stored.map_or_else(|| entered.to_owned(), |member| member.peer);
        let old = self.left_behind.get().and_then(|old| old.get(&peer));
        let entered = Some(entered).filter(|address| Some(address) != old);
        let hearsay = self.hearsay.lock().get(&peer).map(|reached| reached.peer.clone());
        let hearsay = hearsay.filter(|address| Some(address) != old);
        let configured = self.configured().get(&peer).cloned();
        let all = [announced.map(|member| member.peer), entered, configured, hearsay];
        for address in all.into_iter().flatten() {
            if !address.is_empty() && !addresses.contains(&address) {
                addresses.push(address);
            }
        }
        addresses
    }
}

/// Returns the `stored` addresses if the whole cluster has moved away from them, and otherwise an
/// empty map.
///
/// The whole cluster has moved if `configured` lists this node and at least one other member, and
/// gives each listed member a new address. If only some addresses differ, `--peers` may just be out
/// of date, or some members stay where they are.
fn left_behind(
    id: u64,
    configured: &BTreeMap<u64, String>,
    stored: BTreeMap<u64, String>,
) -> BTreeMap<u64, String> {
    let mut listed = stored.iter().filter_map(|(id, old)| Some((*id, configured.get(id)? != old)));
    let is_listed = listed.clone().any(|(it, _)| it == id) && listed.clone().count() > 1;
    if is_listed && listed.all(|(_, moved)| moved) { stored } else { BTreeMap::new() }
}

fn addresses_checksum(members: &StoredMembership) -> u32 {
    let addresses: Vec<&str> = members.nodes().map(|(_, member)| &*member.peer).collect();
    crc32fast::hash(addresses.join(",").as_bytes())
}
