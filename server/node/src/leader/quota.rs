//! Checks the bounds on a client's grants, leases and waiters, and on a lock's queue, before a
//! request is proposed, counting also the requests that are *in flight*: admitted, but not applied
//! yet.
//!
//! The bound on a client's grants and leases is a setting of the leader, so the state machine never
//! checks it. The state machine does check the bounds on waiters. They are checked here too, or a
//! herd of waiters would be written and synced to the log only to be refused.
//!
//! If a request would exceed a client's or team's bound only because of others in flight, it waits
//! for their outcomes instead of being refused. They may be refused themselves, or it may be a
//! repeat of one of them.
//!
//! A *ticket* is a waiter's place in a queue. A *repeat* is a retry with the same request id. A
//! *team* is all callers whose credentials have the same scope. A *group* is a set of grants and
//! tickets that a policy counts, such as those of one principal.

use super::groups::Groups;
use super::teams::{Booking, Teams};
use crate::answer::OverQuota;
use crate::team::Team;
use foldhash::HashMap;
use leasehold_core::ahead::Place;
use leasehold_core::command::{Acquire, Basis, Mode, OpenLease};
use leasehold_core::outcome::{Bound, Refusal};
use leasehold_core::{Covers, LockTable, Owner, Used};
use leasehold_gate::Admitted;
use leasehold_util::group::Grouping;
use parking_lot::Mutex;
use std::collections::hash_map::Entry;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use tokio::sync::watch;

/// By default, one client may have half of the service's grants and leases, but never fewer than
/// this.
const DEFAULT_MIN: u64 = 100;

/// The requests in flight for each client, request id, group and resource.
///
/// The key is a keyed hash of the name, so that a request need not copy any name. A collision is
/// harmless: it could only make a request wait, or try again.
type Counts = Arc<Mutex<HashMap<u64, Unapplied>>>;

pub(crate) struct Quota {
    max: Option<u64>,
    hasher: RandomState,
    in_flight: Counts,
    groups: Arc<Groups>,
    pub(crate) teams: Teams,
}

/// The result of an attempt to count a request against its client's bound.
pub(crate) enum QuotaCheck {
    /// The request fits, and counts as in flight until the value is dropped.
    Room(Counted),
    /// The client already has `max` grants or leases.
    Full {
        max: u64,
    },
    TeamFull(OverQuota),
    /// The request would exceed the bound on the lock's queue, or on the client's waiters.
    Crowded(Refusal),
    /// The answer depends on requests that are still in flight. The receiver wakes when one of them
    /// has an outcome, and the caller then checks again.
    Wait(watch::Receiver<()>),
}

/// The requests of a client, or for a resource, that were counted and are not applied yet.
#[derive(Debug, Default)]
struct Unapplied {
    count: u64,
    /// How many grants these requests are expected to add. For a resource, only exclusive grants
    /// count.
    grants: u32,
    /// How many tickets these requests are expected to add. This can be negative, because a waiter
    /// that the policies have evaluated again and approved turns its ticket into a grant.
    tickets: i32,
    /// Wakes the requests that wait for one of these to have an outcome. Nothing is ever sent:
    /// dropping the sender wakes its receivers.
    settled: Option<watch::Sender<()>>,
}

/// Counts one request as in flight until this value is dropped.
#[derive(Debug)]
pub(crate) struct Counted {
    client: u64,
    /// The key under which all attempts with this request's id are counted; `None` if it has no id.
    attempts: Option<u64>,
    groups: Vec<u64>,
    grants: u32,
    tickets: i32,
    /// The key of the resource that the request contends for, with 1 for an exclusive request and 0
    /// for a shared one.
    resource: Option<(u64, u32)>,
    /// How many other requests for the same resource were in flight when this one was counted.
    pub(crate) ahead: usize,
    /// Counts the request against its team's quota.
    _booking: Option<Booking>,
    /// Counts the request among the holders of its kind.
    pub(crate) admitted: Option<Admitted>,
    in_flight: Counts,
}

impl Counted {
    /// The keys under which this request is counted: its client, its request id and its groups. Its
    /// resource is counted separately.
    fn keys(&self) -> impl Iterator<Item = &u64> {
        [&self.client].into_iter().chain(&self.attempts).chain(&self.groups)
    }

    fn enter(self, in_flight: &mut HashMap<u64, Unapplied>) -> Self {
        for key in self.keys() {
            let own = in_flight.entry(*key).or_default();
            own.count += 1;
            own.grants += self.grants;
            own.tickets += self.tickets;
        }
        self
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        let mut in_flight = self.in_flight.lock();
        let resource = self.resource.map(|(resource, writers)| (resource, writers, 0));
        let own = self.keys().map(|key| (*key, self.grants, self.tickets));
        for (key, grants, tickets) in own.chain(resource) {
            let Entry::Occupied(mut entry) = in_flight.entry(key) else { continue };
            let unapplied = entry.get_mut();
            unapplied.count -= 1;
            unapplied.grants -= grants;
            unapplied.tickets -= tickets;
            unapplied.settled = None;
            if unapplied.count == 0 {
                entry.remove();
            }
        }
    }
}

impl Unapplied {
    fn settled(&mut self) -> watch::Receiver<()> {
        self.settled.get_or_insert_default().subscribe()
    }
}

/// A request that is checked against the quotas: an acquire, or the opening of a lease.
#[derive(Clone, Copy)]
pub(crate) enum Demand<'a> {
    Grant(&'a Acquire),
    Lease(&'a OpenLease),
}

impl<'a> Demand<'a> {
    fn owner(self) -> &'a Owner {
        match self {
            Self::Grant(request) => &request.owner,
            Self::Lease(request) => &request.owner,
        }
    }

    /// How many grants and how many tickets this request is expected to add.
    fn adds(self, table: &LockTable) -> (u32, i32) {
        match self {
            // With `REPEAT_ONLY`, an acquire can only find the grant or ticket that it has already.
            Self::Lease(_)
            | Self::Grant(Acquire { ttl_cap_ms: Some(Acquire::REPEAT_ONLY), .. }) => (0, 0),
            Self::Grant(request) if !request.wait => (1, 0),
            // `covers` is what the policies have allowed. `PlaceOnly` is a ticket, but no grant.
            Self::Grant(request) => match request.approval.covers {
                Covers::PlaceOnly => (0, 1),
                Covers::AnyGrant if table.is_held(&request.resource) => (0, 1),
                // The request may get either a grant or a ticket. Count a grant, because a policy
                // that limits a client's grants must not miss one.
                _ => (1, 0),
            },
        }
    }
}

impl Quota {
    pub(crate) fn new(max: Option<u64>, jobs_max: u64, groups: Arc<Groups>) -> Self {
        Self {
            max,
            hasher: RandomState::new(),
            in_flight: Arc::default(),
            groups,
            teams: Teams::new(jobs_max),
        }
    }

    /// Checks a request against the bounds of its client and its team, and counts it as in flight
    /// if it fits.
    ///
    /// `contender` is the same request if it is a new acquire that competes for its resource. It is
    /// then checked against the bounds on waiters too. A repeat of a known request is never
    /// refused.
    ///
    /// The caller holds the table lock. So no request is applied during the check, which could make
    /// it count twice or not at all.
    pub(crate) fn try_count(
        &self,
        table: &LockTable,
        demand: Demand<'_>,
        contender: Option<&Acquire>,
        team: Option<Team>,
    ) -> QuotaCheck {
        let (room, max) = self.room(table, demand);
        if room == 0 {
            return QuotaCheck::Full { max };
        }
        let (grants, tickets) = demand.adds(table);
        let client = self.hasher.hash_one(demand.owner());
        let (attempts, groups) = match demand {
            Demand::Grant(request) => {
                (self.key_of_attempts(request), self.groups.of(&request.resource, &request.owner))
            }
            Demand::Lease(_) => (None, Vec::new()),
        };
        let contender = contender.map(|it| (it, self.hasher.hash_one(&it.resource)));
        let mut in_flight = self.in_flight.lock();
        let own = in_flight.get_mut(&client);
        let own_tickets = own.as_ref().map_or(0, |own| own.tickets.max(0).unsigned_abs());
        if let Some(own) = own.filter(|own| own.count >= room) {
            return QuotaCheck::Wait(own.settled());
        }
        // Whether to count a waiter against the team's quota. A request for a semaphore's permit
        // always counts if it is willing to wait: while permits are free it is not tracked as a
        // contender, yet most requests of a burst end up in the queue.
        let may_queue = |(request, key): (&Acquire, u64)| {
            request.wait && (request.permits.is_some() || in_flight.contains_key(&key))
        };
        let queues = || tickets > 0 || contender.is_some_and(may_queue);
        let booked = self.book(table, demand, team, queues);
        let _booking = match booked {
            Ok(booking) => booking,
            Err(over) => {
                // If the client has requests in flight, wait for one of them instead of refusing.
                // This request may be a repeat of it, and a repeat needs no quota.
                let settled = in_flight.get_mut(&client).map(Unapplied::settled);
                return settled.map_or(QuotaCheck::TeamFull(over), QuotaCheck::Wait);
            }
        };
        let (mut resource, mut ahead) = (None, 0);
        if let Some((request, key)) = contender {
            let (others, writes) = (in_flight.get_mut(&key), request.mode == Mode::Exclusive);
            // An exclusive request always contends for the lock. A shared request does so only if
            // an exclusive one is in flight before it, or it would have to queue anyway.
            if writes || others.as_ref().is_some_and(|it| it.grants > 0) || waits(table, request) {
                match others {
                    // This request does not want to queue, and one in flight will most likely take
                    // the lock. Once that is applied, this one can be refused without a log entry.
                    Some(others) if !request.wait => return QuotaCheck::Wait(others.settled()),
                    others => ahead = others.map_or(0, |others| others.count as usize),
                }
                if let Some(refusal) = crowded(table, request, ahead, own_tickets) {
                    return QuotaCheck::Crowded(refusal);
                }
                let contenders = in_flight.entry(key).or_default();
                contenders.count += 1;
                contenders.grants += u32::from(writes);
                resource = Some((key, u32::from(writes)));
            }
        }
        let counted = Counted {
            client,
            attempts,
            groups,
            grants,
            tickets,
            resource,
            ahead,
            _booking,
            admitted: None,
            in_flight: self.in_flight.clone(),
        };
        QuotaCheck::Room(counted.enter(&mut in_flight))
    }

    /// Counts a waiter as a holder while the command that approves its grant is in flight. No bound
    /// is checked, because the waiter's ticket already counts against them.
    pub(crate) fn count_approval(&self, request: &Acquire) -> Counted {
        let counted = Counted {
            client: self.hasher.hash_one(&request.owner),
            attempts: None,
            groups: self.groups.of(&request.resource, &request.owner),
            grants: 1,
            tickets: -1,
            resource: None,
            ahead: 0,
            _booking: None,
            admitted: None,
            in_flight: self.in_flight.clone(),
        };
        counted.enter(&mut self.in_flight.lock())
    }

    /// Counts a request against its team's quota, or fails if it does not fit. Returns `None` if
    /// there is nothing to count. A repeat of a known request is never refused.
    fn book(
        &self,
        table: &LockTable,
        demand: Demand<'_>,
        team: Option<Team>,
        queues: impl FnOnce() -> bool,
    ) -> Result<Option<Booking>, OverQuota> {
        let Some(team) = team else { return Ok(None) };
        let amounts = match demand {
            Demand::Lease(request) => Used::lease(request.metadata.as_ref()),
            Demand::Grant(Acquire { ttl_cap_ms: Some(Acquire::REPEAT_ONLY), .. }) => {
                return Ok(None);
            }
            Demand::Grant(request) => Used {
                tickets: queues().into(),
                leases: matches!(request.basis, Basis::Single { .. }).into(),
                jobs: table.adds_pinned_job(request).into(),
                ..Used::grant(request.metadata.as_ref())
            },
        };
        match (self.teams.book(table, team, &demand.owner().principal, amounts), demand) {
            (Err(_), Demand::Grant(request)) if table.remembers(request) => Ok(None),
            (booked, _) => booked.map(Some),
        }
    }

    /// A client's grants and tickets, counting its requests in flight.
    pub(crate) fn held_and_queued(&self, table: &LockTable, owner: &Owner) -> (u32, u32) {
        self.with_unapplied(self.hasher.hash_one(owner), table.held_and_queued(owner))
    }

    /// The grants and tickets of a group, counting its requests in flight.
    pub(crate) fn of_group(
        &self,
        table: &LockTable,
        by: &Arc<dyn Grouping>,
        group: u64,
    ) -> (u32, u32) {
        self.with_unapplied(group, self.groups.count(table, by, group))
    }

    fn with_unapplied(&self, key: u64, (held, queued): (u32, u32)) -> (u32, u32) {
        match self.in_flight.lock().get(&key) {
            Some(unapplied) => {
                (held + unapplied.grants, queued.saturating_add_signed(unapplied.tickets))
            }
            None => (held, queued),
        }
    }

    /// Whether a request in flight will take the same lock first, or has the same request id.
    pub(crate) fn follows_another(&self, request: &Acquire) -> bool {
        let keys = [Some(self.hasher.hash_one(&request.resource)), self.key_of_attempts(request)];
        let in_flight = self.in_flight.lock();
        keys.iter().flatten().any(|key| in_flight.contains_key(key))
    }

    fn key_of_attempts(&self, request: &Acquire) -> Option<u64> {
        Some(self.hasher.hash_one((&request.owner, request.request_id.as_ref()?)))
    }

    /// Waits for the outcomes of the attempts in flight that have the same request id as `request`.
    ///
    /// It waits for only as many outcomes as there are attempts now, so a stream of new attempts
    /// cannot keep it waiting for ever.
    pub(crate) async fn attempts_settled(&self, request: &Acquire) {
        let Some(key) = self.key_of_attempts(request) else { return };
        let count = self.in_flight.lock().get(&key).map_or(0, |attempts| attempts.count);
        for _ in 0..count {
            let Some(mut next) = self.in_flight.lock().get_mut(&key).map(Unapplied::settled) else {
                return;
            };
            let _ = next.changed().await;
        }
    }

    /// Whether the client or its team has used up its bound, counting its requests in flight.
    pub(crate) fn is_reached(
        &self,
        table: &LockTable,
        demand: Demand<'_>,
        team: Option<Team>,
    ) -> bool {
        let client = self.hasher.hash_one(demand.owner());
        let in_flight = self.in_flight.lock().get(&client).map_or(0, |client| client.count);
        in_flight >= self.room(table, demand).0 || self.book(table, demand, team, || false).is_err()
    }

    /// How many more grants or leases the client may have under its tightest bound, and the size of
    /// that bound. A repeat of a known request adds nothing, so it has unlimited room.
    fn room(&self, table: &LockTable, demand: Demand<'_>) -> (u64, u64) {
        let room = |used: u64, of_service: u64| {
            let max = self.max.unwrap_or((of_service / 2).max(DEFAULT_MIN));
            (max.saturating_sub(used), max)
        };
        let (grants, leases) = table.used_by(demand.owner());
        let grants = room(grants, table.limits().grants_max);
        let leases = room(leases, table.limits().leases_max);
        match demand {
            Demand::Lease(_) => leases,
            Demand::Grant(request) if table.remembers(request) => (u64::MAX, u64::MAX),
            Demand::Grant(Acquire { basis: Basis::Explicit { .. }, .. }) => grants,
            Demand::Grant(_) => grants.min(leases),
        }
    }
}

/// Whether `request` is willing to wait, and would have to, given the lock's holders and queue.
fn waits(table: &LockTable, request: &Acquire) -> bool {
    request.wait && table.ahead(&request.resource, Place::of_request(request)).holds > 0
}

/// The refusal for a request that would exceed the bound on its lock's queue, or on its client's
/// waiters, once the requests in flight are applied. `None` if it fits.
///
/// `ahead` is the number of requests in flight for the same lock, and `own` is the number of the
/// client's waiters in flight.
fn crowded(table: &LockTable, request: &Acquire, ahead: usize, own: u32) -> Option<Refusal> {
    if ahead == 0 && (own == 0 || !waits(table, request)) {
        return None;
    }
    // If the lock is free, the first request in flight gets it, and takes no place in its queue.
    let first = usize::from(!table.is_held(&request.resource));
    let queue_length = (table.queue_len(&request.resource) + ahead).saturating_sub(first);
    let full = |bound, used: u64, max: u32| {
        (used >= max.into()).then_some(Refusal::Full { bound, max: max.into(), queue_length })
    };
    let tickets = table.held_and_queued(&request.owner).1 + own;
    full(Bound::Queue, queue_length as u64, table.queue_max(&request.resource))
        .or_else(|| full(Bound::ClientTickets, tickets.into(), table.limits().client_tickets_max))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::tests::{acquire, start};
    use futures_util::FutureExt as _;
    use leasehold_core::RequestId;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_denial_waits_only_for_attempts_with_its_own_id() {
        let dir = tempfile::tempdir().expect("a directory");
        let node = start(dir.path()).await;
        let request = |id| Acquire { request_id: RequestId::parse(id).ok(), ..acquire(&node, "r") };
        let (own, other) = (request("own"), request("other"));
        let quota = &node.inner.leader.quota;
        let in_flight = quota.try_count(&node.table(), Demand::Grant(&own), None, None);
        assert_eq!(node.will_remember(&other).now_or_never(), Some(false));

        let mut repeat = Box::pin(node.will_remember(&own));
        assert_eq!((&mut repeat).now_or_never(), None);
        drop(in_flight);
        assert_eq!(repeat.now_or_never(), Some(false));
        node.shutdown().await;
    }
}
