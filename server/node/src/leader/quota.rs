//! The bound on the grants and leases of one client.
//!
//! It is a setting of the leader, so it is checked before the log and never by `apply`. Requests
//! in flight count too, or one batch could exceed it. A request that depends on their outcome waits
//! for it: they may be refused, or it may be a repeat of one of them.

use leasehold_core::command::{Acquire, Basis};
use leasehold_core::{LockTable, Owner};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use tokio::sync::watch;

/// The default bound is half of the service's, and at least this.
const DEFAULT_MIN: u64 = 100;

/// Clients by a keyed hash of their names, so that a request copies no name. A collision could only
/// make a request wait.
type Clients = Arc<Mutex<BTreeMap<u64, Unapplied>>>;

pub(crate) struct Quota {
    max: Option<u64>,
    hasher: RandomState,
    in_flight: Clients,
}

/// The result of an attempt to count a request against its client's bound.
pub(crate) enum QuotaCheck {
    Room(Counted),
    Full {
        max: u64,
    },
    /// Requests in flight use up the room. The receiver wakes when one of them settles.
    Wait(watch::Receiver<()>),
}

/// A client's requests that were counted and are not applied yet.
#[derive(Debug, Default)]
struct Unapplied {
    count: u64,
    /// The grants and tickets that they are expected to add.
    grants: u32,
    tickets: u32,
    /// Dropped when one of them is settled, which wakes its receivers.
    settled: Option<watch::Sender<()>>,
}

/// Counts one request as in flight until it is dropped.
#[derive(Debug)]
pub(crate) struct Counted {
    client: u64,
    grants: u32,
    tickets: u32,
    in_flight: Clients,
}

impl Drop for Counted {
    fn drop(&mut self) {
        let mut in_flight = self.in_flight.lock();
        if let Some(client) = in_flight.get_mut(&self.client) {
            client.count -= 1;
            client.grants -= self.grants;
            client.tickets -= self.tickets;
            client.settled = None;
            if client.count == 0 {
                in_flight.remove(&self.client);
            }
        }
    }
}

/// What a request would add.
#[derive(Clone, Copy)]
pub(crate) enum Demand<'a> {
    Grant(&'a Acquire),
    Lease(&'a Owner),
}

impl<'a> Demand<'a> {
    fn owner(self) -> &'a Owner {
        match self {
            Self::Grant(request) => &request.owner,
            Self::Lease(owner) => owner,
        }
    }

    /// The grants and tickets that it is expected to add.
    fn adds(self, table: &LockTable) -> (u32, u32) {
        match self {
            Self::Lease(_)
            | Self::Grant(Acquire { ttl_cap_ms: Some(Acquire::REPEAT_ONLY), .. }) => (0, 0),
            Self::Grant(request) if request.wait && table.is_held(&request.resource) => (0, 1),
            Self::Grant(_) => (1, 0),
        }
    }
}

impl Quota {
    pub(crate) fn new(max: Option<u64>) -> Self {
        Self { max, hasher: RandomState::new(), in_flight: Arc::default() }
    }

    /// Counts a request within its client's bound. A repeat always passes. The caller holds the
    /// table lock, so no request moves from one count to the other.
    pub(crate) fn try_count(&self, table: &LockTable, demand: Demand<'_>) -> QuotaCheck {
        let (room, max) = self.room(table, demand);
        if room == 0 {
            return QuotaCheck::Full { max };
        }
        let (grants, tickets) = demand.adds(table);
        let client = self.hasher.hash_one(demand.owner());
        let mut in_flight = self.in_flight.lock();
        let unapplied = in_flight.entry(client).or_default();
        if unapplied.count >= room {
            return QuotaCheck::Wait(unapplied.settled.get_or_insert_default().subscribe());
        }
        unapplied.count += 1;
        unapplied.grants += grants;
        unapplied.tickets += tickets;
        QuotaCheck::Room(Counted { client, grants, tickets, in_flight: self.in_flight.clone() })
    }

    /// A client's grants and tickets, counting its requests in flight.
    pub(crate) fn held_and_queued(&self, table: &LockTable, owner: &Owner) -> (u32, u32) {
        let ((held, queued), client) = (table.held_and_queued(owner), self.hasher.hash_one(owner));
        match self.in_flight.lock().get(&client) {
            Some(unapplied) => (held + unapplied.grants, queued + unapplied.tickets),
            None => (held, queued),
        }
    }

    /// Waits for as many of a client's requests to settle as are in flight now.
    pub(crate) async fn settled(&self, owner: &Owner) {
        let client = self.hasher.hash_one(owner);
        let count = self.in_flight.lock().get(&client).map_or(0, |client| client.count);
        for _ in 0..count {
            let subscribe = |it: &mut Unapplied| it.settled.get_or_insert_default().subscribe();
            let Some(mut next) = self.in_flight.lock().get_mut(&client).map(subscribe) else {
                return;
            };
            let _ = next.changed().await;
        }
    }

    /// Whether the client has used up its bound, counting its requests in flight.
    pub(crate) fn is_reached(&self, table: &LockTable, demand: Demand<'_>) -> bool {
        let client = self.hasher.hash_one(demand.owner());
        let in_flight = self.in_flight.lock().get(&client).map_or(0, |client| client.count);
        in_flight >= self.room(table, demand).0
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
