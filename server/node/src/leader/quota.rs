//! The bound on the grants and leases of one client.
//!
//! It is a setting of the leader, so it is checked before the log and never by `apply`. Requests
//! in flight count too, or one batch could exceed it. A request that depends on their outcome waits
//! for it: they may be refused, or it may be a repeat of one of them.

use crate::answer::{Call, Failure};
use crate::node::{ANSWER_WITHIN, Node};
use crate::runtime;
use leasehold_core::command::{Acquire, Basis};
use leasehold_core::{LockTable, Owner};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use tokio::sync::watch;

/// The default bound is half of the service's, and at least this.
const DEFAULT_MIN: u64 = 100;

pub(crate) struct Quota {
    max: Option<u64>,
    in_flight: Arc<Mutex<HashMap<Owner, InFlight>>>,
}

/// A client's requests that were admitted and are not applied yet.
#[derive(Debug, Default)]
struct InFlight {
    count: u64,
    /// Dropped when one of them is settled, which wakes its receivers.
    settled: Option<watch::Sender<()>>,
}

/// Counts one request as in flight until it is dropped.
#[derive(Debug)]
pub(crate) struct Admitted {
    owner: Owner,
    in_flight: Arc<Mutex<HashMap<Owner, InFlight>>>,
}

impl Drop for Admitted {
    fn drop(&mut self) {
        let mut in_flight = self.in_flight.lock();
        if let Some(client) = in_flight.get_mut(&self.owner) {
            client.count -= 1;
            client.settled = None;
            if client.count == 0 {
                in_flight.remove(&self.owner);
            }
        }
    }
}

/// What a request would add.
#[derive(Clone, Copy)]
pub(crate) enum Wanted<'a> {
    Grant(&'a Acquire),
    Lease(&'a Owner),
}

impl<'a> Wanted<'a> {
    fn owner(self) -> &'a Owner {
        match self {
            Self::Grant(asked) => &asked.owner,
            Self::Lease(owner) => owner,
        }
    }
}

impl Quota {
    pub(crate) fn new(max: Option<u64>) -> Self {
        Self { max, in_flight: Arc::default() }
    }

    /// How many more the client may have under its tightest bound, and that bound.
    fn room(&self, table: &LockTable, wanted: Wanted<'_>) -> (u64, u64) {
        let room = |used: u64, of_service: u64| {
            let max = self.max.unwrap_or((of_service / 2).max(DEFAULT_MIN));
            (max.saturating_sub(used), max)
        };
        let (grants, leases) = table.used_by(wanted.owner());
        let grants = room(grants, table.limits().grants_max);
        let leases = room(leases, table.limits().leases_max);
        match wanted {
            Wanted::Lease(_) => leases,
            Wanted::Grant(asked) if table.remembers(asked) => (u64::MAX, u64::MAX),
            Wanted::Grant(Acquire { basis: Basis::Explicit { .. }, .. }) => grants,
            Wanted::Grant(_) => grants.min(leases),
        }
    }
}

impl Node {
    /// Whether the client has used up its bound, counting its requests in flight.
    pub(crate) fn is_at_quota(&self, wanted: Wanted<'_>) -> bool {
        let (quota, table) = (&self.inner.quota, self.inner.shared.table.read());
        let in_flight = quota.in_flight.lock().get(wanted.owner()).map_or(0, |client| client.count);
        in_flight >= quota.room(&table, wanted).0
    }

    /// Admits a request within its client's bound. A repeat always passes.
    pub(crate) async fn admit(&self, call: Call, wanted: Wanted<'_>) -> Result<Admitted, Failure> {
        let (quota, owner) = (&self.inner.quota, wanted.owner());
        loop {
            let mut settled = {
                // Held for both counts, so that no request moves from one to the other.
                let table = self.inner.shared.table.read();
                let (room, max) = quota.room(&table, wanted);
                if room == 0 {
                    self.inner.metrics.refusals.with_label_values(&["client_grants"]).inc();
                    return Err(Failure::ClientFull { max });
                }
                let mut in_flight = quota.in_flight.lock();
                let client = in_flight.entry(owner.clone()).or_default();
                if client.count < room {
                    client.count += 1;
                    return Ok(Admitted {
                        owner: owner.clone(),
                        in_flight: quota.in_flight.clone(),
                    });
                }
                client.settled.get_or_insert_default().subscribe()
            };
            self.inner.batcher.kick();
            let give_up_at = call.deadline.unwrap_or(call.received + ANSWER_WITHIN);
            if runtime::timeout_at(give_up_at, settled.changed()).await.is_none() {
                return Err(Failure::Overloaded);
            }
            self.check_open()?;
        }
    }
}
