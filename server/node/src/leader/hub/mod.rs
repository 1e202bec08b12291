//! The leader's memory: deadlines, waiting requests, batches in flight.
//!
//! All of it belongs to one term and is rebuilt for the next. A command decided from it carries
//! that term. Lock order: the table before the hub.

pub(crate) mod ages;
pub(crate) mod applied;
mod blockers;
pub(crate) mod cell;
pub(crate) mod clock;
pub(crate) mod due;
pub(crate) mod losses;

use crate::answer::Failure;
use crate::leader::groups::Groups;
use crate::metrics::{LockEvents, Metrics, Stages};
use crate::runtime;
use crate::runtime::held::Guard;
use ages::{Ages, Oldest};
use blockers::Blockers;
use cell::{Acquirer, ReplyTo};
use clock::LeaseClock;
use due::{Due, DueList};
use foldhash::HashMap;
use leasehold_core::row::LostGrant;
use leasehold_core::{LeaseId, LockTable, TicketId, Token};
use losses::{Draining, Drains, Losses};
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// A quorum round or a commit that takes longer than this counts as an outage.
pub(crate) const SILENT: Duration = Duration::from_secs(1);

/// A new leader keeps an absent waiter for its TTL, but no longer than this, since it holds back those
/// behind it. No request waits for longer, so every live client has noticed the change by then.
const RECONNECT_MAX_MS: u64 = 60_000;

/// The leader's memory.
#[derive(Debug)]
pub(crate) struct Hub {
    /// A random id of this process, stored in every batch that it proposes.
    pub(crate) proposer: u64,
    memory: Mutex<Memory>,
    /// It outlasts the terms. Locked before `memory`.
    blockers: Mutex<Blockers>,
    pub(crate) groups: Arc<Groups>,
    /// Wakes the lease timer when something is due earlier.
    pub(crate) changed: Notify,
    leaving: AtomicBool,
    /// The latest time in which this leader stood still, until the statistics take it.
    pub(crate) standstill: Mutex<Option<std::ops::Range<Instant>>>,
    stages: Stages,
    events: LockEvents,
}

#[derive(Debug, Default)]
pub(crate) struct Memory {
    /// The term in which this node leads and has applied everything before it.
    pub(crate) term: Option<u64>,
    pub(crate) clock: LeaseClock,
    pub(crate) waiting: HashMap<TicketId, Vec<Acquirer>>,
    pub(crate) batches: HashMap<u64, InFlight>,
    /// When this leader last applied a batch.
    applied_at: Option<Instant>,
    pub(crate) due: DueList,
    pub(crate) losses: Losses,
    pub(crate) drains: Drains,
    pub(crate) ages: Ages,
    /// When the grant pause ends.
    pub(crate) pause_ends: Option<Instant>,
}

/// A batch that was handed to Raft.
#[derive(Debug)]
pub(crate) struct InFlight {
    pub(crate) handed: Instant,
    pub(crate) replies: Vec<ReplyTo>,
}

/// A renewal that waits for its round. Dropping it lets the expiry go on.
#[derive(Debug)]
pub(crate) struct Renewing<'a> {
    hub: &'a Hub,
    lease: LeaseId,
    term: u64,
    received: Instant,
}

/// Why a renewal cannot start from memory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CannotRenew {
    /// This node does not lead.
    NotLeading,
    /// The lease has no deadline here: check the confirmed state.
    NotTimed,
    /// Its end is proposed: wait for the outcome.
    Expiring,
    /// An operator drains its only grant.
    Draining,
}

impl Hub {
    pub(crate) fn new(metrics: &Metrics) -> Arc<Self> {
        Arc::new(Self {
            proposer: runtime::random() as u64,
            memory: Mutex::default(),
            blockers: Mutex::default(),
            groups: Arc::default(),
            changed: Notify::new(),
            leaving: AtomicBool::new(false),
            standstill: Mutex::default(),
            stages: metrics.stages.clone(),
            events: metrics.events.clone(),
        })
    }

    pub(crate) fn memory(&self) -> Guard<MutexGuard<'_, Memory>> {
        Guard::new(self.memory.lock())
    }

    pub(crate) fn term(&self) -> Option<u64> {
        self.memory().term
    }

    /// `None` unless this node leads.
    pub(crate) fn oldest(&self, table: &LockTable) -> Option<Oldest> {
        let memory = self.memory();
        memory.term.map(|_| memory.ages.oldest(table))
    }

    /// Makes waiters fail with `ShuttingDown` when the leadership ends.
    pub(crate) fn leave(&self) {
        self.leaving.store(true, Ordering::Release);
    }

    /// Starts `term`. Every lease gets its full TTL from `won_at`; a long delay since then counts
    /// as an outage. The caller holds the table lock, so nothing is applied meanwhile.
    pub(crate) fn begin(&self, term: u64, won_at: Instant, table: &LockTable) {
        let now = runtime::now();
        // A snapshot may have replaced the table since they were counted.
        self.groups.forget();
        let mut memory = self.memory();
        memory.forget();
        memory.ages = Ages::inherit(table);
        memory.clock = LeaseClock::with_capacity(table.counts().leases);
        for (lease, ttl_ms) in table.watched_leases() {
            memory.clock.start(lease, won_at, ttl_ms);
        }
        let idle = now.saturating_duration_since(won_at);
        if idle > SILENT {
            memory.clock.add_outage(idle, now);
        }
        for grant in table.grants().filter(|grant| grant.draining) {
            memory.drain(grant);
        }
        for lease in table.ending_leases() {
            memory.due.add(now, Due::Continue(lease));
        }
        memory.pause_ends = match table.pause_ms() {
            0 => None,
            pause_ms => {
                tracing::warn!(
                    hold_ms = pause_ms,
                    "grants are paused after a restore or a possible log loss, until any leases \
                     that are missing from the data have expired. An admin can end the pause \
                     early with `leasehold cluster lift-hold --reason TEXT`"
                );
                let at = now + Duration::from_millis(pause_ms);
                memory.due.add(at, Due::EndGrantPause);
                Some(at)
            }
        };
        // The old leader's connections are gone. A ticket with a request id stays, and gets no grant
        // until its client reconnects.
        for ticket in table.tickets() {
            let (id, attachment) = (ticket.id, ticket.attachment);
            let ttl_ms = table.lease(ticket.lease).map_or(0, |(_, ttl_ms)| ttl_ms);
            let window_ms = ttl_ms.min(RECONNECT_MAX_MS).max(table.limits().claim_window_ms);
            let window_ends = now + Duration::from_millis(window_ms);
            match (&ticket.request_id, ticket.attached) {
                (None, _) => memory.due.add(now, Due::Leave { ticket: id, attachment }),
                (Some(_), true) => {
                    memory.due.add(now, Due::Detach { ticket: id, attachment, window_ends })
                }
                (Some(_), false) => {
                    memory.due.add(window_ends, Due::Leave { ticket: id, attachment })
                }
            }
        }
        memory.term = Some(term);
        drop(memory);
        self.changed.notify_one();
    }

    /// Ends the term and fails its open requests.
    pub(crate) fn end(&self) {
        let lost = self.memory().forget();
        for reply in lost {
            reply.fail(self.failure_at_end());
        }
    }

    /// What an open request is told when the term ends.
    pub(crate) fn failure_at_end(&self) -> Failure {
        match self.leaving.load(Ordering::Acquire) {
            true => Failure::ShuttingDown,
            false => Failure::UNKNOWN,
        }
    }

    /// Holds back the expiry of a lease until the renewal's round has ended.
    pub(crate) fn start_renewal(
        &self,
        lease: LeaseId,
        received: Instant,
    ) -> Result<Renewing<'_>, CannotRenew> {
        let mut memory = self.memory();
        let term = memory.term.ok_or(CannotRenew::NotLeading)?;
        let timed = memory.clock.get_mut(lease).ok_or(CannotRenew::NotTimed)?;
        if timed.ends_soon() {
            return Err(CannotRenew::Expiring);
        }
        if timed.draining {
            return Err(CannotRenew::Draining);
        }
        timed.renewing += 1;
        Ok(Renewing { hub: self, lease, term, received })
    }

    /// When the service may end a lease.
    pub(crate) fn deadline(&self, lease: LeaseId) -> Option<Instant> {
        self.memory().clock.deadline(lease)
    }

    /// The last renewal of a lease, which only the leader knows.
    pub(crate) fn renewed_at_ms(&self, lease: LeaseId) -> Option<u64> {
        self.memory().clock.renewed_at_ms(lease, runtime::wall_clock_ms)
    }

    /// Schedules `due`, unless `term` is over.
    pub(crate) fn add_due(&self, term: u64, at: Instant, due: Due) {
        let mut memory = self.memory();
        if memory.term == Some(term) {
            memory.due.add(at, due);
            drop(memory);
            self.changed.notify_one();
        }
    }

    /// Milliseconds until the grant pause ends, which only the leader knows.
    pub(crate) fn pause_left_ms(&self) -> Option<u64> {
        let ends = self.memory().pause_ends;
        ends.map(|at| runtime::ms(at.saturating_duration_since(runtime::now())))
    }

    /// Milliseconds until the service may end a grant, which only the leader knows.
    pub(crate) fn grant_expires_in_ms(&self, lease: LeaseId, token: Token) -> Option<u64> {
        let memory = self.memory();
        let ends = memory.drains.get(lease, token).map(|draining| draining.ends);
        let ends = ends.or_else(|| memory.clock.deadline(lease));
        ends.map(|at| runtime::ms(at.saturating_duration_since(runtime::now())))
    }
}

/// What the leader's memory adds to the response to a renewal.
pub(crate) struct Renewal {
    pub(crate) promised: Instant,
    pub(crate) deadline: Instant,
    /// Lost grants that were reported for a full TTL and can be forgotten.
    pub(crate) reported: Vec<Token>,
    /// A grant that is drained later ends no earlier than `promised`.
    pub(crate) draining: Vec<Draining>,
}

impl Renewing<'_> {
    /// Renews the lease after a quorum confirmed `term` in a round that began after the receipt.
    /// The response will report `lost`. Returns `None` if the term is over or the lease is ending.
    pub(crate) fn complete(self, term: u64, lost: &[LostGrant]) -> Option<Renewal> {
        let Self { hub, lease, received, .. } = self;
        let mut memory = hub.memory();
        if memory.term != Some(self.term) || term != self.term {
            return None;
        }
        let timed = memory.clock.get_mut(lease)?;
        if timed.ends_soon() || timed.draining {
            return None;
        }
        // The work of `drop`, without taking the lock again.
        timed.renewing = timed.renewing.saturating_sub(1);
        std::mem::forget(self);
        let ttl = timed.ttl();
        memory.clock.renew(lease, received);
        memory.due.claim(lease);
        let lost: Vec<_> = lost.iter().map(|lost| lost.token).collect();
        Some(Renewal {
            promised: memory.clock.promised(lease)?,
            deadline: memory.clock.deadline(lease)?,
            reported: memory.losses.report(lease, &lost, ttl, runtime::now()),
            draining: memory.drains.of(lease),
        })
    }
}

impl Drop for Renewing<'_> {
    fn drop(&mut self) {
        let mut memory = self.hub.memory();
        if memory.term == Some(self.term)
            && let Some(timed) = memory.clock.get_mut(self.lease)
        {
            timed.renewing = timed.renewing.saturating_sub(1);
        }
    }
}

impl Memory {
    /// Drops everything of a term. Returns the requests that still need a reply.
    fn forget(&mut self) -> Vec<ReplyTo> {
        let Self { batches, waiting, .. } = std::mem::take(self);
        let proposed = batches.into_values().flat_map(|batch| batch.replies);
        proposed.chain(waiting.into_values().flatten().map(ReplyTo::Acquire)).collect()
    }

    /// Whether a batch has been in flight for so long that commits must be stalled.
    pub(crate) fn is_stalled(&self, now: Instant) -> bool {
        self.batches.values().any(|batch| now.saturating_duration_since(batch.handed) > SILENT)
    }

    pub(crate) fn is_renewing(&self, lease: LeaseId) -> bool {
        self.clock.get(lease).is_some_and(|timed| timed.renewing > 0)
    }

    /// While its only grant passes on, a renewal of the lease waits for the outcome.
    pub(crate) fn set_passing_on(&mut self, lease: LeaseId, passing_on: bool) {
        if let Some(timed) = self.clock.get_mut(lease) {
            timed.passing_on = passing_on;
        }
    }

    /// Counts a slow entry as an outage: nothing else could commit meanwhile.
    pub(crate) fn count_stall(&mut self, handed: Instant) {
        let now = runtime::now();
        self.applied_at = Some(now);
        let took = now.saturating_duration_since(handed);
        if took > SILENT {
            self.clock.add_outage(took, now);
        }
    }

    /// Since when a batch has been in flight without any commit. `None` if no batch is in flight.
    pub(crate) fn waits_for_commit_since(&self) -> Option<Instant> {
        let oldest = self.batches.values().map(|batch| batch.handed).min()?;
        Some(self.applied_at.map_or(oldest, |applied_at| applied_at.max(oldest)))
    }

    /// A draining grant ends at the deadline that its lease has now.
    pub(crate) fn drain(&mut self, grant: &leasehold_core::outcome::Grant) {
        let at = self.clock.deadline(grant.lease).unwrap_or_else(runtime::now);
        let promised = self.clock.promised(grant.lease).unwrap_or(at);
        self.drains.add(grant, promised, at);
        if grant.single
            && let Some(timed) = self.clock.get_mut(grant.lease)
        {
            timed.draining = true;
        }
        let outages = self.clock.outages();
        self.due.add(at, Due::EndDrained { token: grant.token, outages });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::samples;
    use leasehold_core::command::{Acquire, Basis, Header, Mode, OpenLease};
    use leasehold_core::{ClientId, Command, Limits, Owner, Principal};

    const LEASE: LeaseId = LeaseId(7);
    const TTL: Duration = Duration::from_secs(60);

    fn leading_since(won_at: Instant) -> Arc<Hub> {
        let mut table = LockTable::new(Limits::default());
        let owner = Owner {
            principal: Principal::parse("anonymous").expect("a name"),
            client: ClientId::parse("w1").expect("a name"),
        };
        let open = OpenLease { lease: LEASE, owner, ttl_ms: 60_000, address: None, metadata: None };
        table.apply(Header { term: 1, at_ms: 1 }, &[Command::OpenLease(open)]);
        let hub = Hub::new(&Metrics::new(&prometheus::Registry::new()).expect("new names"));
        hub.begin(2, won_at, &table);
        hub
    }

    fn taken_over(won_at: Instant) -> Instant {
        leading_since(won_at).deadline(LEASE).expect("it is timed")
    }

    #[test]
    fn each_renewal_holds_the_expiry_back_until_it_ends() {
        let now = Instant::now();
        let hub = leading_since(now);
        let [done, deposed, dropped] =
            [(); 3].map(|()| hub.start_renewal(LEASE, now + TTL).expect("it is timed"));
        assert_eq!(done.complete(2, &[]).map(|renewal| renewal.promised), Some(now + 2 * TTL));
        assert!(deposed.complete(3, &[]).is_none());
        assert!(hub.memory().is_renewing(LEASE));
        drop(dropped);
        assert!(!hub.memory().is_renewing(LEASE));
    }

    #[test]
    fn an_absent_waiter_with_a_long_ttl_holds_others_back_for_a_minute_at_most() {
        let acquire = |client, lease| {
            let basis = Basis::Single { lease: LeaseId(lease), ttl_ms: 3_600_000 };
            let sample = samples::acquire("r");
            let owner = Owner { client: ClientId::parse(client).expect("a name"), ..sample.owner };
            let mode = Mode::Exclusive;
            Command::Acquire(Box::new(Acquire { owner, basis, mode, ttl_cap_ms: None, ..sample }))
        };
        let detach = Command::Detach { ticket: TicketId(1), attachment: 1, term: 1 };
        let mut table = LockTable::new(Limits::default());
        table.apply(
            Header { term: 1, at_ms: 1 },
            &[acquire("holder", 1), acquire("gone", 2), detach],
        );
        let hub = Hub::new(&Metrics::new(&prometheus::Registry::new()).expect("new names"));
        hub.begin(2, Instant::now(), &table);

        let due = hub.memory().due.pop(Instant::now() + Duration::from_secs(60));
        assert!(matches!(due, Some(Due::Leave { .. })), "{due:?}");
    }

    #[test]
    fn a_lease_counts_from_the_votes_that_its_leader_won() {
        let won_at = Instant::now();
        assert_eq!(taken_over(won_at), won_at + TTL);
    }

    #[test]
    fn a_leader_that_could_not_serve_for_long_after_its_votes_adds_that_time() {
        let now = Instant::now();
        let idle = Duration::from_secs(5);
        let deadline = taken_over(now.checked_sub(idle).expect("the machine runs for longer"));
        assert!(now + TTL <= deadline && deadline <= Instant::now() + TTL);
    }
}
