//! Where the other members are, and which process speaks for each. `copies` has the rules.
//!
//! Polls and greetings carry the sender's address, so a moved node is found at once, and the leader
//! records the move. A peer is dialled at its announced, recorded and configured addresses, and where
//! other members say that they reach it. It answers with its id, incarnation and cluster, so a wrong
//! address does no harm.

use super::{Caller, Identity, Process, Trust, member_of};
use crate::codec::{Hello, MoveAuthor, NodeInfo, Reached};
use crate::runtime;
use crate::types::{LogId, Member, StoredMembership};
use openraft::async_runtime::WatchReceiver as _;
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How long a second process under a member's identity is reported.
const TWIN_REMEMBERED: Duration = Duration::from_secs(900);
/// A member that is turned away calls again every two seconds.
const CALLER_REMEMBERED: Duration = Duration::from_secs(30);
const ADDRESS_CHARS_MAX: usize = 300;

impl Identity {
    fn configured(&self) -> &BTreeMap<u64, String> {
        self.moved_to.get().unwrap_or(&self.addresses)
    }

    /// Goes on as if this node had been started with these addresses in `--peers`.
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

    /// Who has confirmed this node's move, until the cluster has stored the new address.
    pub(crate) fn unrecorded_move(&self) -> Option<MoveAuthor> {
        let author = self.move_author.lock().clone()?;
        (self.known(self.id)?.peer != self.info().peer).then_some(author)
    }

    /// Two members that have both moved cannot call each other, but a third may reach both.
    pub(crate) fn note_hearsay(&self, reached: &Reached) {
        let is_plausible = reached.peer.len() <= ADDRESS_CHARS_MAX;
        if is_plausible && self.is_other_member(reached.id, reached.incarnation) {
            let mut hearsay = self.hearsay.lock();
            hearsay.retain(|id, known| self.is_other_member(*id, known.incarnation));
            hearsay.insert(reached.id, reached.clone());
        }
    }

    /// Compares `--peers` with the membership that this node starts with.
    pub(super) fn notice_move(&self, members: &StoredMembership) {
        let stored = members.nodes().map(|(id, member)| (*id, member.peer.clone())).collect();
        // Otherwise `--advertise-peer` has moved this node, and `--peers` is out of date.
        if self.configured().get(&self.id) == Some(&self.info().peer) {
            let old =
                self.left_behind.get_or_init(|| left_behind(self.id, self.configured(), stored));
            let committed = self.shared.membership();
            if let Some(id) = committed.log_id().filter(|_| !old.is_empty()) {
                let _ = self.moved_from.set((id, addresses_checksum(&committed)));
            }
        }
    }

    /// Whether a caller that has moved `from` that membership is no member that comes late. A node
    /// that is where its log says has followed every move, and so has had every such membership.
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

    /// Records both addresses that a member announces.
    pub(in crate::cluster::peers) fn note(&self, caller: &Caller, info: &NodeInfo) {
        if self.trusts(caller) == Trust::Everything {
            self.keep(caller.id, member_of(info));
            if let Some(pool) = self.pools.of(caller.id) {
                pool.note_ping();
            }
        }
    }

    /// Records the process, and only its peer address: a starting node connects before it knows its
    /// HTTP address.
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
            let peer =
                self.configured().get(id).cloned().unwrap_or_else(|| format!("unlisted-{id}"));
            Some((*id, Member { peer, ..stored }))
        });
        let announced = self.announced.lock().clone();
        configured.chain(announced).collect()
    }

    /// Whether this is not the process that speaks for the member.
    pub(in crate::cluster::peers) fn is_new_process(&self, id: u64, info: &NodeInfo) -> bool {
        self.first_seen(id, info.process()).is_none()
    }

    /// When this node first met the process, if that speaks for the member.
    pub(in crate::cluster::peers) fn first_seen(&self, id: u64, process: u64) -> Option<Instant> {
        let known = *self.processes.lock().get(&id)?;
        (known.id == process).then_some(known.first_seen)
    }

    /// The member as which a process calls that does not speak for it yet.
    pub(in crate::cluster::peers) fn unverified(&self, hello: &Hello) -> Option<Member> {
        let is_new = self.is_new_process(hello.from, &hello.caller);
        let is_member = self.is_other_member(hello.from, hello.caller.incarnation);
        self.known(hello.from).filter(|_| is_new && is_member)
    }

    pub(in crate::cluster::peers) fn note_twin(&self, id: u64, address: &str) {
        let address = address.chars().take(ADDRESS_CHARS_MAX).collect();
        *self.twin.lock() = Some((runtime::now(), id, address));
    }

    /// The member as which a second process has called lately, and the address of that process.
    pub(crate) fn twin(&self) -> Option<(u64, String)> {
        let (at, id, address) = self.twin.lock().clone()?;
        (runtime::since(at) < TWIN_REMEMBERED).then_some((id, address))
    }

    pub(in crate::cluster::peers) fn note_if_foreign(&self, hello: &Hello) {
        let address = &hello.caller.peer;
        // A URL would be called with this node's credentials.
        let is_plausible =
            (1..=ADDRESS_CHARS_MAX).contains(&address.len()) && !address.contains('/');
        let will_bootstrap_alone = self.addresses.len() == 1 && self.is_empty();
        // A cluster that only lists this address may have its own node with this id elsewhere.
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

    /// Member `by` has found another process under this node's identity at `address`.
    pub(in crate::cluster::peers) fn stop_as_copy(&self, by: u64, address: &str) {
        self.stop_barred(format!(
            "node {} already runs at {address}, as node {by} reports, so this data directory is a \
             copy of that node's data. To make a separate cluster, use `leasehold backup` and \
             `leasehold restore`. If the other process is the copy, stop it, remove the file \
             `barred` from this directory and start again",
            self.id
        ));
    }

    /// The addresses to try for a peer, the likeliest first. A wrong one is harmless, because the
    /// handshake identifies the node.
    ///
    /// 1. The announced one. Committing it may need the vote of the node that moved.
    /// 2. The one in the newest membership, else `entered`, unless it was left behind.
    /// 3. The configured one, for when most members moved at once.
    /// 4. The one at which another member reaches it, unless it was left behind.
    pub(in crate::cluster::peers) fn addresses(
        &self,
        peer: u64,
        incarnation: u128,
        entered: &str,
    ) -> Vec<String> {
        let announced = self.announced.lock().get(&peer).cloned();
        let announced = announced.filter(|member| member.incarnation == incarnation);
        let mut addresses: Vec<String> = Vec::new();
        // The caller may have its address from an older membership.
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

fn addresses_checksum(members: &StoredMembership) -> u32 {
    let addresses: Vec<&str> = members.nodes().map(|(_, member)| &*member.peer).collect();
    crc32fast::hash(addresses.join(",").as_bytes())
}
