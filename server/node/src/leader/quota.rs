//! The bounds of a client and of a resource, with the requests that are not applied yet.
//!
//! The bound on a client's grants and leases is a setting of the leader, so `apply` never checks it.
//! The bounds on waiters are checked here too, or a herd would be written and synced before it is
//! refused. A request that depends on the outcome of others waits for it: they may be refused, or it
//! may be a repeat of one of them.

use super::groups::Groups;
use super::teams::{Booking, Teams};
use crate::answer::OverQuota;
use crate::team::Team;
use foldhash::HashMap;
use leasehold_core::ahead::Place;
use leasehold_core::command::{Acquire, Basis, Mode, OpenLease};
use leasehold_core::outcome::{Bound, Refusal};
use leasehold_core::{Covers, LockTable, Owner, Used};
use leasehold_util::group::Grouping;
use parking_lot::Mutex;
use std::collections::hash_map::Entry;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use tokio::sync::watch;

/// The default bound is half of the service's, and at least this.
const DEFAULT_MIN: u64 = 100;

/// Clients, request ids and resources by a keyed hash of their names, so that a request copies no name.
/// A collision could only make a request wait, or try again.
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
    Room(Counted),
    Full {
        max: u64,
    },
    TeamFull(OverQuota),
    /// There would be too many waiters.
    Crowded(Refusal),
    /// Requests in flight use up the room. The receiver wakes when one of them settles.
    Wait(watch::Receiver<()>),
}

/// The requests of a client, or for a resource, that were counted and are not applied yet.
#[derive(Debug, Default)]
struct Unapplied {
    count: u64,
    /// The grants and tickets that they are expected to add. For a resource, the exclusive grants.
    /// The approval of a waiter takes a ticket away.
    grants: u32,
    tickets: i32,
    /// Dropped when one of them is settled, which wakes its receivers.
    settled: Option<watch::Sender<()>>,
}

/// Counts one request as in flight until it is dropped.
#[derive(Debug)]
pub(crate) struct Counted {
    client: u64,
    /// The attempts with its request id.
    attempts: Option<u64>,
    groups: Vec<u64>,
    grants: u32,
    tickets: i32,
    /// The resource that it contends for, and 1 if it does so as a writer.
    resource: Option<(u64, u32)>,
    /// The contenders that were in flight before it.
    pub(crate) ahead: usize,
    _booking: Option<Booking>,
    in_flight: Counts,
}

impl Counted {
    /// The counts that it is a part of, apart from its resource's.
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

/// What a request would add.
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

    /// The grants and tickets that it is expected to add.
    fn adds(self, table: &LockTable) -> (u32, i32) {
        match self {
            Self::Lease(_)
            | Self::Grant(Acquire { ttl_cap_ms: Some(Acquire::REPEAT_ONLY), .. }) => (0, 0),
            Self::Grant(request) if !request.wait => (1, 0),
            Self::Grant(request) => match request.approval.covers {
                Covers::PlaceOnly => (0, 1),
                Covers::AnyGrant if table.is_held(&request.resource) => (0, 1),
                // A policy that reads the counts must not miss a grant.
                _ => (1, 0),
            },
        }
    }
}

impl Quota {
    pub(crate) fn new(max: Option<u64>, groups: Arc<Groups>) -> Self {
        Self {
            max,
            hasher: RandomState::new(),
            in_flight: Arc::default(),
            groups,
            teams: Teams::default(),
        }
    }

    /// Counts a request within its client's bound, and within that of its resource if it is a new
    /// `contender`. A repeat always passes. The caller holds the table lock, so no request moves from
    /// one count to the other.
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
        // Requests for permits are no contenders while the pool has room, yet most of a burst queues.
        let may_queue = |(request, key): (&Acquire, u64)| {
            request.wait && (request.permits.is_some() || in_flight.contains_key(&key))
        };
        let queues = || tickets > 0 || contender.is_some_and(may_queue);
        let booked = self.book(table, demand, team, queues);
        let _booking = match booked {
            Ok(booking) => booking,
            Err(over) => {
                // It may be a repeat of one of the client's requests in flight.
                let settled = in_flight.get_mut(&client).map(Unapplied::settled);
                return settled.map_or(QuotaCheck::TeamFull(over), QuotaCheck::Wait);
            }
        };
        let (mut resource, mut ahead) = (None, 0);
        if let Some((request, key)) = contender {
            let (others, writes) = (in_flight.get_mut(&key), request.mode == Mode::Exclusive);
            // Readers of a lock that admits them contend only behind a writer.
            if writes || others.as_ref().is_some_and(|it| it.grants > 0) || waits(table, request) {
                match others {
                    // It will most likely find the lock held, and then it needs no entry.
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
            in_flight: self.in_flight.clone(),
        };
        QuotaCheck::Room(counted.enter(&mut in_flight))
    }

    /// Counts a waiter as a holder while its approval is in flight. Its ticket has the room already.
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
            in_flight: self.in_flight.clone(),
        };
        counted.enter(&mut self.in_flight.lock())
    }

    /// Counts a request within its team's quota. A repeat always passes.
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

    /// The same of a group.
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

    fn key_of_attempts(&self, request: &Acquire) -> Option<u64> {
        Some(self.hasher.hash_one((&request.owner, request.request_id.as_ref()?)))
    }

    /// Waits for as many attempts with this request's id to settle as are in flight now.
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

    /// How many more the client may have under its tightest bound, and that bound.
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

fn waits(table: &LockTable, request: &Acquire) -> bool {
    request.wait && table.ahead(&request.resource, Place::of_request(request)).holds > 0
}

/// The refusal of a waiter behind `ahead` contenders in flight, whose client has `own` waiters in flight.
fn crowded(table: &LockTable, request: &Acquire, ahead: usize, own: u32) -> Option<Refusal> {
    if ahead == 0 && (own == 0 || !waits(table, request)) {
        return None;
    }
    // The first contender for a free lock takes no place in its queue.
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
