//! The data structures of the lock table. The rules that change them are in the other modules.
//!
//! A lock has holders, each with a grant, and a queue of *tickets*, which are the places of its
//! waiters. A ticket is *attached* while a connected request waits on it, and *detached* otherwise.
//! It is *called* while the lock is reserved for it and its policies are evaluated again. Every
//! grant and ticket belongs to a lease: a *single* lease has just one and ends with it, and an
//! *explicit* lease can have many. An *owner* is a principal together with a client id.

use crate::approval::Outdating;
use crate::catalog::Catalog;
use crate::clients::{Client, Clients};
use crate::command::{EndedHow, Mode};
use crate::cow_map::CowMap;
use crate::ids::{LeaseId, TicketId, Token};
use crate::index::Index;
use crate::job::Jobs;
use crate::limits::{DomainSettings, Limits};
use crate::name::{Owner, RequestId, ResourceName};
use crate::outcome::{Blockers, Grant};
use crate::principals::{MetadataTotal, Principals};
use crate::row::{EndedRow, Got, Head, LostGrant, Ticket};
use crate::semaphore::Slots;
use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// All data of the lock table.
///
/// The large maps are copy-on-write, so a snapshot never blocks a writer. Grants and tickets are
/// stored once, by number, and `locks`, `leases` and `requests` refer to them. Idle resources and
/// idle clients have no entry.
#[derive(Debug, Clone, Default)]
pub(crate) struct State {
    pub(crate) head: Head,
    pub(crate) limits: Arc<Limits>,
    pub(crate) domains: BTreeMap<Arc<str>, DomainSettings>,
    pub(crate) locks: CowMap<ResourceName, Lock>,
    pub(crate) slots: Slots,
    pub(crate) grants: CowMap<Token, Arc<Grant>>,
    pub(crate) tickets: CowMap<TicketId, Arc<Ticket>>,
    pub(crate) leases: CowMap<LeaseId, Lease>,
    /// The grants and tickets of each explicit lease. They are kept outside of `Lease`, so that
    /// changing a lease that a snapshot shares does not copy up to 10,000 of them.
    pub(crate) on_lease: CowMap<(LeaseId, Item), ()>,
    /// For each lease, the tickets whose requests list a grant of that lease in `holding`, the
    /// field in which a client says which locks it already holds. Deadlock detection treats the
    /// lease as blocked by these tickets.
    pub(crate) on_behalf: CowMap<(LeaseId, TicketId), ()>,
    pub(crate) clients: Clients,
    pub(crate) principals: Principals,
    pub(crate) requests: CowMap<RequestKey, Request>,
    /// The ended requests and leases that are still remembered, by sequence number. The lowest
    /// number is the oldest, and is forgotten first.
    pub(crate) ended: CowMap<u64, Arc<EndedRow>>,
    /// The sequence number in `ended` of each ended lease.
    pub(crate) ended_leases: CowMap<LeaseId, u64>,
    pub(crate) metadata: MetadataTotal,
    /// The sum of [`Grant::name_bytes`](crate::outcome::Grant::name_bytes) over the grants.
    pub(crate) name_bytes: u64,
    /// The leases that are being ended in several steps, and still have grants or tickets.
    pub(crate) ending: BTreeSet<LeaseId>,
    pub(crate) index: Index,
    /// The replicated map that stores policies, bindings and credentials.
    pub(crate) catalog: Catalog,
    /// The recent changes that can make a verdict of the policies outdated.
    pub(crate) outdating: Arc<Outdating>,
    pub(crate) jobs: Jobs,
}

/// The holders and waiters of a resource.
#[derive(Debug, Clone, Default)]
pub(crate) struct Lock {
    pub(crate) holders: Holders,
    pub(crate) shared: bool,
    pub(crate) queue: Option<Box<Queue>>,
}

/// The tokens of a lock's holders. Nearly every lock has one holder, so that case has its own
/// variant, which needs no allocation.
#[derive(Debug, Clone, Default)]
pub(crate) enum Holders {
    #[default]
    None,
    One(Token),
    Many(BTreeSet<Token>),
}

/// The key that sorts a queue: called tickets first, then by highest priority, then by earliest
/// arrival.
pub(crate) type QueueKey = (Reverse<u8>, TicketId);

/// Tickets of one resource, in the order of its queue.
pub(crate) type Tickets = BTreeMap<QueueKey, Mode>;

/// The waiters of one resource.
#[derive(Debug, Clone, Default)]
pub(crate) struct Queue {
    pub(crate) all: Tickets,
    /// The called tickets, for which the lock is reserved while their policies are evaluated again.
    ///
    /// Each is keyed by the most holders that its request tolerates, so the first entry has the
    /// strictest limit.
    pub(crate) called: BTreeSet<(usize, TicketId)>,
    /// The attached tickets that are not called. They have their own map, so that finding the next
    /// waiter never scans detached tickets.
    pub(crate) attached: Tickets,
    /// The detached tickets, grouped by mode and permits. Either all tickets of a group conflict
    /// with the holders or none does, so finding the next waiter looks only at the first of each
    /// group.
    pub(crate) detached: BTreeMap<(Mode, Option<u16>), BTreeSet<QueueKey>>,
    /// Whether any ticket in this queue has ever had a priority above 0. If not, the tickets are
    /// served in order of arrival, and we can skip the search for overtaken waiters.
    pub(crate) has_had_priority: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct Lease {
    pub(crate) owner: Arc<Owner>,
    pub(crate) ttl_ms: u64,
    /// The longest TTL that the lease has ever had. A client may still rely on a validity that it
    /// got under that TTL, so a new leader must wait this long before it expires the lease.
    pub(crate) longest_ttl_ms: u64,
    pub(crate) opened_at_ms: u64,
    pub(crate) content: Content,
    pub(crate) extra: Option<Arc<LeaseExtra>>,
}

/// The fields of a lease that few leases use. They are allocated separately, to keep `Lease` small.
#[derive(Debug, Clone, Default)]
pub(crate) struct LeaseExtra {
    pub(crate) metadata: Option<crate::command::Metadata>,
    pub(crate) ending: Option<EndedHow>,
    /// The grants that were taken from the lease, and that renewals have yet to report.
    pub(crate) lost: Vec<LostGrant>,
    pub(crate) address: Option<std::net::IpAddr>,
}

/// The grants and tickets that a lease has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Content {
    /// A single lease, with its only grant or ticket.
    Single(Item),
    /// An explicit lease, with the numbers of its grants and tickets. The items themselves are in
    /// `State::on_lease`.
    Many { grants: u32, tickets: u32 },
}

/// A ticket or grant on a lease.
///
/// The order of the variants matters. Tickets sort before grants, so a lease that ends leaves all
/// its queues before it frees any lock, and never receives a grant on the way.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Item {
    Ticket(TicketId),
    Grant(Token),
}

/// The key of a remembered request. It sorts by owner and then by request id, which is the order in
/// snapshots and digests.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct RequestKey {
    pub(crate) owner: Arc<Owner>,
    /// The first eight bytes of `id`, as a number that sorts like the text. It decides most
    /// comparisons without reading the text itself.
    start: u64,
    pub(crate) id: RequestId,
}

impl RequestKey {
    pub(crate) fn new(owner: Arc<Owner>, id: RequestId) -> Self {
        let mut start = [0; 8];
        let length = id.as_str().len().min(start.len());
        start[..length].copy_from_slice(&id.as_str().as_bytes()[..length]);
        Self { owner, start: u64::from_be_bytes(start), id }
    }
}

impl Ord for RequestKey {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        // The state stores each owner once, so equal owners are usually the same allocation, and we
        // can skip comparing their texts.
        let is_same_owner = Arc::ptr_eq(&self.owner, &other.owner);
        let by_owner = if is_same_owner { Ordering::Equal } else { self.owner.cmp(&other.owner) };
        by_owner.then(self.start.cmp(&other.start)).then_with(|| self.id.cmp(&other.id))
    }
}

impl PartialOrd for RequestKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[derive(Debug, Clone, Copy)]
pub(crate) enum Request {
    Live {
        fingerprint: u64,
        got: Got,
    },
    /// The request has ended. The number is the key of its record in `State::ended`.
    Ended(u64),
}

impl State {
    /// Returns the state's shared copy of `owner`, or a new one if the owner is unknown. So an
    /// owner's text is stored once, however many grants it has.
    pub(crate) fn intern(&self, owner: &Owner) -> Arc<Owner> {
        self.clients.get_key(owner).cloned().unwrap_or_else(|| Arc::new(owner.clone()))
    }

    /// Applies `change` to an owner's counts. Creates the owner's entry if needed, and removes it
    /// if the owner has nothing left afterwards.
    pub(crate) fn change_client<R>(
        &mut self,
        owner: &Arc<Owner>,
        change: impl FnOnce(&mut Client) -> R,
    ) -> R {
        let (_, client) = self.clients.get_or_default(owner);
        let result = change(client);
        if client.is_idle() {
            self.clients.remove(owner);
        }
        result
    }

    pub(crate) fn queue_max(&self, resource: &ResourceName) -> u32 {
        let of_domain = self.domains.get(resource.domain()).and_then(|own| own.limits.queue_max);
        of_domain.unwrap_or(self.limits.queue_max)
    }

    pub(crate) fn blockers(&self, lock: &Lock) -> Blockers {
        let grants = lock.holders.iter().filter_map(|token| self.grants.get(&token).cloned());
        Blockers {
            holders: grants.take(Blockers::SHOWN).collect(),
            holders_total: lock.holders.len(),
            queue_length: lock.queue_len(),
        }
    }

    /// Changes a resource's lock, creating it if needed.
    pub(crate) fn change_lock<R>(
        &mut self,
        resource: &ResourceName,
        change: impl FnOnce(&mut Lock) -> R,
    ) -> R {
        change(self.locks.get_or_default(resource).1)
    }

    pub(crate) fn queue_len(&self, resource: &ResourceName) -> usize {
        self.locks.get(resource).map_or(0, Lock::queue_len)
    }

    /// How much of the limit `grants_max` is used. Tickets count too, since each may become a
    /// grant, and so do the jobs that block their lock like a holder.
    pub(crate) fn grants_used(&self) -> u64 {
        (self.grants.len() + self.tickets.len()) as u64 + self.jobs.totals.used.grants
    }
}

impl Holders {
    pub(crate) fn is_empty(&self) -> bool {
        matches!(self, Self::None)
    }

    pub(crate) fn len(&self) -> usize {
        match self {
            Self::None => 0,
            Self::One(_) => 1,
            Self::Many(tokens) => tokens.len(),
        }
    }

    pub(crate) fn contains(&self, token: Token) -> bool {
        match self {
            Self::None => false,
            Self::One(one) => *one == token,
            Self::Many(tokens) => tokens.contains(&token),
        }
    }

    pub(crate) fn iter(&self) -> Box<dyn Iterator<Item = Token> + '_> {
        match self {
            Self::None => Box::new(std::iter::empty()),
            Self::One(token) => Box::new(std::iter::once(*token)),
            Self::Many(tokens) => Box::new(tokens.iter().copied()),
        }
    }

    pub(crate) fn highest(&self) -> Option<Token> {
        self.downwards_from(None).next()
    }

    /// The holders' tokens below `before`, highest first. With `None`, all of them.
    pub(crate) fn downwards_from(
        &self,
        before: Option<Token>,
    ) -> Box<dyn Iterator<Item = Token> + '_> {
        let before = before.unwrap_or(Token(u64::MAX));
        match self {
            Self::None => Box::new(std::iter::empty()),
            Self::One(token) => Box::new(std::iter::once(*token).filter(move |t| *t < before)),
            Self::Many(tokens) => Box::new(tokens.range(..before).rev().copied()),
        }
    }

    pub(crate) fn add(&mut self, token: Token) {
        *self = match std::mem::take(self) {
            Self::None => Self::One(token),
            Self::One(first) => Self::Many(BTreeSet::from([first, token])),
            Self::Many(mut tokens) => {
                tokens.insert(token);
                Self::Many(tokens)
            }
        };
    }

    pub(crate) fn remove(&mut self, token: Token) {
        match self {
            Self::One(one) if *one == token => *self = Self::None,
            Self::Many(tokens) => {
                tokens.remove(&token);
                if tokens.is_empty() {
                    *self = Self::None;
                }
            }
            _ => {}
        }
    }
}

impl Lock {
    /// Whether a request in this mode can hold the lock together with the current holders: the lock
    /// is free, or both are shared. Unlike `admits`, this ignores permits and called tickets.
    pub(crate) fn is_compatible_with(&self, mode: Mode) -> bool {
        self.holders.is_empty() || (self.shared && mode == Mode::Shared)
    }

    pub(crate) fn queue_len(&self) -> usize {
        self.queue.as_ref().map_or(0, |queue| queue.all.len())
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.holders.is_empty() && self.queue.is_none()
    }
}

impl Lease {
    pub(crate) fn single(&self) -> bool {
        matches!(self.content, Content::Single(_))
    }

    pub(crate) fn ending(&self) -> Option<EndedHow> {
        self.extra.as_ref().and_then(|extra| extra.ending)
    }

    pub(crate) fn metadata(&self) -> Option<crate::command::Metadata> {
        self.extra.as_ref()?.metadata.clone()
    }

    pub(crate) fn extra_mut(&mut self) -> &mut LeaseExtra {
        Arc::make_mut(self.extra.get_or_insert_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::name::{ClientId, Principal};

    #[test]
    fn request_keys_sort_like_their_texts() {
        let owner = |name| {
            let client = ClientId::parse(name).expect("a name");
            Arc::new(Owner { principal: Principal::anonymous(), client })
        };
        let owners = [owner("a"), owner("a"), owner("b")];
        let ids = ["a", "ab", "b", "é", "12345678", "123456789", "12345678a", "1234567é"];
        let ids = ids.map(|id| RequestId::parse(id).expect("an id"));
        let with_ids =
            |owner: &Arc<Owner>| ids.clone().map(|id| RequestKey::new(owner.clone(), id));
        let keys: Vec<_> = owners.iter().flat_map(with_ids).collect();
        for a in &keys {
            for b in &keys {
                assert_eq!(a.cmp(b), (&a.owner, &a.id).cmp(&(&b.owner, &b.id)), "{a:?} {b:?}");
            }
        }
    }
}
