//! The deadlines of all leases, in the leader's memory and on its monotonic clock, so that a change
//! of the wall clock never ends a lease (invariant 15 in `ARCHITECTURE.md`).
//!
//! A heap tells which lease may expire next, but it holds only lower bounds of the deadlines. A
//! renewal updates the lease and leaves the heap alone. When a bound is reached and the lease turns
//! out to have been renewed, it is put back with its true deadline. So a renewal costs O(1), and a
//! million idle leases cost nothing until they are due.
//!
//! An *outage* is time in which clients could not renew through no fault of their own: the leader
//! could not commit, could not confirm its leadership, or was frozen. Outages are added to every
//! deadline, by at most 30 s between two renewals. To avoid visiting every lease, the clock keeps
//! one growing sum of outages, and each lease remembers that sum at its last renewal.
//!
//! A new leader gives every lease its full TTL from the moment of its election, and ends nothing
//! before it has applied an entry of its own term. If that takes over a second, the delay counts as
//! an outage.

use crate::runtime;
use foldhash::{HashMap, HashMapExt as _};
use leasehold_core::LeaseId;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

/// The most that outages add to one deadline between two renewals.
const ADDED_MAX: Duration = Duration::from_secs(30);
/// After a long outage, every lease lasts for at least a third of its TTL more, so that its client
/// has time to reconnect and renew. This constant caps that extra time.
const FAIR_CHANCE_MAX: Duration = Duration::from_secs(5);
/// An outage must last this long to give every lease extra time to renew (see `FAIR_CHANCE_MAX`).
///
/// A shorter outage adds only its own length. Otherwise the frequent short stalls of a busy machine
/// could keep the lease of a dead client alive for ever.
const FAIR_CHANCE_AFTER: Duration = Duration::from_secs(1);

/// If a lease is overdue but a renewal of it is in progress, it is checked again after this delay.
const POSTPONED_BY: Duration = Duration::from_millis(50);

/// The clock never shrinks its capacity below this many leases, so that ordinary bursts need no
/// allocation.
const ROOM_KEPT: usize = 16_384;

/// The instant from which every [`Moment`] is measured. Its value does not matter, as long as it
/// never changes.
static ORIGIN: LazyLock<Instant> = LazyLock::new(runtime::now);

/// An [`Instant`] stored in half the bytes, as nanoseconds from [`ORIGIN`]. It is exact for 292
/// years in either direction, and saturates beyond that.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Moment(i64);

impl Moment {
    fn of(instant: Instant) -> Self {
        match instant.checked_duration_since(*ORIGIN) {
            Some(after) => Self(nanos(after)),
            None => Self(-nanos(*ORIGIN - instant)),
        }
    }

    fn instant(self) -> Instant {
        let distance = Duration::from_nanos(self.0.unsigned_abs());
        if self.0 < 0 { *ORIGIN - distance } else { *ORIGIN + distance }
    }
}

fn nanos(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}

/// The timing of one lease. There may be millions of leases, so each time is stored in 8 bytes.
#[derive(Debug, Clone)]
pub(crate) struct Timed {
    /// The time from which the TTL counts: when the last renewal arrived, when the entry that
    /// opened the lease was handed to Raft, or when this leader was elected.
    base: Moment,
    /// Whether `base` is the time of a renewal, rather than of the lease's start or this leader's
    /// election.
    renewed: bool,
    ttl_ms: u64,
    /// The clock's sum of outages when `base` was set. Only later outages extend the deadline.
    outages_ns: i64,
    /// The deadline before the last renewal. The deadline never falls below this, so a renewal with
    /// a shorter TTL cannot take back time that the client was already promised.
    floor: Moment,
    /// The time in this lease's current heap entry. A heap entry for this lease with any other time
    /// is stale, and is ignored.
    queued: Moment,
    /// How many renewals of this lease are waiting for their quorum round. The lease does not
    /// expire while there are any.
    pub(crate) renewing: u32,
    /// Whether the lease's expiry has been proposed, or the lease is being ended in several steps.
    pub(crate) expiring: bool,
    /// Whether a `PassOn` command has been proposed, which ends the lease's only grant because its
    /// client has not received or confirmed it. That would end the lease too.
    pub(crate) passing_on: bool,
    /// Whether an operator is draining the lease's only grant, so that the lease cannot be renewed.
    pub(crate) draining: bool,
}

impl Timed {
    pub(super) fn ttl(&self) -> Duration {
        Duration::from_millis(self.ttl_ms)
    }

    /// Whether a command that ends this lease has been proposed.
    ///
    /// Such a lease must not be renewed from memory. The command cannot be withdrawn, and would end
    /// the lease within the time that the renewal had just promised.
    pub(crate) fn ends_soon(&self) -> bool {
        self.expiring || self.passing_on
    }
}

#[derive(Debug, Default)]
pub(crate) struct LeaseClock {
    leases: HashMap<LeaseId, Timed>,
    /// A lower bound of each lease's deadline, earliest first. The entry of a lease that has ended
    /// stays until it reaches the top, or the heap is cleaned up.
    due: BinaryHeap<Reverse<(Moment, LeaseId)>>,
    /// The sum of all outages in this term.
    outages: Duration,
    /// The end of the last outage that lasted at least `FAIR_CHANCE_AFTER`.
    last_outage_end: Option<Instant>,
    /// The end of the latest outage that was counted. Several parts of the leader can report the
    /// same stall, so only time after this instant is added to `outages`.
    counted_until: Option<Instant>,
}

impl LeaseClock {
    pub(crate) fn with_capacity(count: usize) -> Self {
        let leases = HashMap::with_capacity(count);
        Self { leases, due: BinaryHeap::with_capacity(count), ..Self::default() }
    }

    pub(crate) fn get(&self, id: LeaseId) -> Option<&Timed> {
        self.leases.get(&id)
    }

    pub(crate) fn get_mut(&mut self, id: LeaseId) -> Option<&mut Timed> {
        self.leases.get_mut(&id)
    }

    /// Starts the TTL of a lease at `base`, or restarts a known lease with another TTL.
    ///
    /// The deadline never moves earlier, because the client may still rely on what it was promised
    /// before.
    pub(crate) fn start(&mut self, id: LeaseId, base: Instant, ttl_ms: u64) {
        let ttl = Duration::from_millis(ttl_ms);
        let before = self.deadline(id);
        let old = self.leases.get(&id);
        let bound = Moment::of(base + ttl);
        let queued = old.map_or(bound, |old| old.queued.min(bound));
        let timed = Timed {
            base: Moment::of(base),
            renewed: old.is_some(),
            ttl_ms,
            outages_ns: nanos(self.outages),
            floor: Moment::of(before.unwrap_or(base)),
            queued,
            renewing: old.map_or(0, |old| old.renewing),
            // An end that has been proposed cannot be withdrawn, so a new TTL keeps these flags.
            expiring: old.is_some_and(|old| old.expiring),
            passing_on: old.is_some_and(|old| old.passing_on),
            draining: old.is_some_and(|old| old.draining),
        };
        if old.is_none_or(|old| old.queued != queued) {
            self.due.push(Reverse((queued, id)));
        }
        self.leases.insert(id, timed);
        debug_assert!(
            self.deadline(id).map(Moment::of) >= before.map(Moment::of),
            "invariant 18: a new TTL never shortens a deadline"
        );
    }

    /// Restarts the TTL of a lease at `received`, when the renewal arrived. A renewal that a later
    /// one has overtaken changes nothing.
    pub(crate) fn renew(&mut self, id: LeaseId, received: Instant) {
        let before = self.deadline(id);
        let received = Moment::of(received);
        if let Some(timed) = self.leases.get_mut(&id)
            && received > timed.base
        {
            timed.base = received;
            timed.renewed = true;
            timed.outages_ns = nanos(self.outages);
            timed.floor = before.map_or(received, Moment::of);
        }
        debug_assert!(
            self.deadline(id).map(Moment::of) >= before.map(Moment::of),
            "invariant 18: a renewal never shortens a deadline"
        );
    }

    pub(crate) fn remove(&mut self, id: LeaseId) {
        self.leases.remove(&id);
        // A lease that ends before its deadline leaves a stale entry in the heap. Remove those once
        // they far outnumber the live leases.
        if self.due.len() > 1_024 && self.due.len() > 4 * self.leases.len() {
            let leases = &self.leases;
            self.due.retain(|Reverse((at, id))| {
                leases.get(id).is_some_and(|timed| timed.queued == *at)
            });
        }
        // Give memory back after a flood of leases has ended. A map that has just grown is nearly
        // half full, far from this threshold, so it does not grow and shrink in turn.
        let room = (2 * self.leases.len()).max(ROOM_KEPT);
        if self.leases.capacity() > 4 * room {
            self.leases.shrink_to(room);
            self.due.shrink_to(room);
        }
    }

    /// When the service may end the lease, outages included.
    pub(crate) fn deadline(&self, id: LeaseId) -> Option<Instant> {
        self.leases.get(&id).map(|timed| self.deadline_of(timed))
    }

    /// The last renewal that this leader received, by its wall clock. For display only.
    pub(crate) fn renewed_at_ms(&self, id: LeaseId, now_ms: impl Fn() -> u64) -> Option<u64> {
        let timed = self.leases.get(&id).filter(|timed| timed.renewed)?;
        Some(now_ms().saturating_sub(runtime::ms(runtime::since(timed.base.instant()))))
    }

    /// Until when the client may rely on the lease: one TTL after its last renewal. Outages extend
    /// only the deadline, and not this promise.
    pub(crate) fn promised(&self, id: LeaseId) -> Option<Instant> {
        self.leases.get(&id).map(|timed| timed.base.instant() + timed.ttl())
    }

    fn deadline_of(&self, timed: &Timed) -> Instant {
        let base = timed.base.instant();
        let floor = timed.floor.instant();
        let ttl = timed.ttl();
        let outages = Duration::from_nanos(nanos(self.outages).abs_diff(timed.outages_ns));
        let mut deadline = (base + ttl + outages.min(ADDED_MAX)).max(floor);
        if let Some(end) = self.last_outage_end.filter(|end| *end > base) {
            deadline = deadline.max(end + (ttl / 3).min(FAIR_CHANCE_MAX));
        }
        // Cap the deadline at one TTL after the last outage. Otherwise a lease that was renewed
        // during an outage would also gain the part of that outage which came before the renewal.
        let end = self.counted_until.map_or(base, |until| until.max(base));
        deadline.min(end + ttl).max(floor)
    }

    /// Extends every deadline by an outage of this `length` that ended at `end`.
    ///
    /// Time that an earlier call has counted is not added again. No deadline moves beyond `end`
    /// plus the lease's TTL.
    pub(crate) fn add_outage(&mut self, length: Duration, end: Instant) {
        let new = self
            .counted_until
            .map_or(length, |until| length.min(end.saturating_duration_since(until)));
        self.counted_until = Some(self.counted_until.map_or(end, |until| until.max(end)));
        self.outages += new;
        if length >= FAIR_CHANCE_AFTER {
            self.last_outage_end = Some(self.last_outage_end.map_or(end, |before| before.max(end)));
        }
    }

    pub(crate) fn outages(&self) -> Duration {
        self.outages
    }

    /// A time before which no lease expires; `None` if the heap is empty.
    pub(crate) fn next_due(&self) -> Option<Instant> {
        self.due.peek().map(|Reverse((at, _))| at.instant())
    }

    /// Marks overdue leases as expiring and returns them, for the caller to propose their expiry.
    ///
    /// It looks at no more than `at_most` heap entries, so more leases may be overdue even if the
    /// result is empty.
    pub(crate) fn expired(&mut self, now: Instant, at_most: usize) -> Vec<LeaseId> {
        let mut expired = Vec::new();
        for _ in 0..at_most {
            match self.due.peek() {
                Some(Reverse((at, _))) if at.instant() <= now => {}
                _ => break,
            }
            let Some(Reverse((at, id))) = self.due.pop() else { break };
            let Some(deadline) = self.deadline(id) else { continue };
            let Some(timed) = self.leases.get_mut(&id) else { continue };
            if timed.queued != at {
                continue;
            }
            // An expiring lease must not be proposed twice. A draining lease is ended by its own
            // timer, so that the history records its end as forced rather than as an expiry.
            if timed.expiring || timed.draining {
                continue;
            }
            if deadline > now || timed.renewing > 0 {
                // Put the lease back with its true deadline. If it is overdue but a renewal is in
                // progress, check again soon.
                let again_at = if deadline > now { deadline } else { now + POSTPONED_BY };
                timed.queued = Moment::of(again_at);
                self.due.push(Reverse((timed.queued, id)));
            } else {
                debug_assert!(
                    timed.base.instant() + timed.ttl() <= now && timed.floor.instant() <= now,
                    "invariants 15 and 17: a lease expires only after all that was promised for it"
                );
                timed.expiring = true;
                expired.push(id);
            }
        }
        expired
    }

    /// Makes a lease due again at `again_at`, because its proposed expiry was not applied.
    pub(crate) fn retry_expiry(&mut self, id: LeaseId, again_at: Instant) {
        if let Some(timed) = self.leases.get_mut(&id) {
            timed.expiring = false;
            timed.queued = Moment::of(again_at);
            self.due.push(Reverse((timed.queued, id)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const S: Duration = Duration::from_secs(1);

    fn clock(ttl_ms: u64) -> (LeaseClock, LeaseId, Instant) {
        let (mut clock, id, start) = (LeaseClock::default(), LeaseId(7), Instant::now());
        clock.start(id, start, ttl_ms);
        (clock, id, start)
    }

    #[test]
    fn a_lease_ends_at_its_deadline_and_not_before() {
        let (mut clock, id, start) = clock(10_000);
        assert!(clock.expired(start + 10 * S - Duration::from_nanos(1), 10).is_empty());
        assert_eq!(clock.expired(start + 10 * S, 10), [id]);
        assert!(clock.expired(start + 11 * S, 10).is_empty(), "it is proposed once");
    }

    #[test]
    fn a_renewal_counts_from_its_receipt_and_never_shortens() {
        let (mut clock, id, start) = clock(10_000);
        clock.renew(id, start + 4 * S);
        assert_eq!(clock.deadline(id), Some(start + 14 * S));
        clock.renew(id, start + 2 * S);
        assert_eq!(clock.deadline(id), Some(start + 14 * S), "a late answer to an older renewal");
        clock.start(id, start + 5 * S, 1_000);
        assert_eq!(clock.deadline(id), Some(start + 14 * S), "a shorter TTL");
        assert!(clock.expired(start + 13 * S, 10).is_empty());
        assert_eq!(clock.expired(start + 14 * S, 10), [id]);
    }

    #[test]
    fn a_renewal_under_way_holds_the_expiry_back() {
        let (mut clock, id, start) = clock(1_000);
        clock.get_mut(id).expect("started").renewing = 1;
        assert!(clock.expired(start + 2 * S, 10).is_empty());
        clock.get_mut(id).expect("started").renewing = 0;
        assert_eq!(clock.expired(start + 3 * S, 10), [id]);
    }

    #[test]
    fn an_outage_is_added_but_at_most_thirty_seconds_between_renewals() {
        let (mut clock, id, start) = clock(60_000);
        clock.add_outage(20 * S, start + 25 * S);
        assert_eq!(clock.deadline(id), Some(start + 80 * S));
        clock.add_outage(20 * S, start + 50 * S);
        assert_eq!(clock.deadline(id), Some(start + 90 * S));
        clock.renew(id, start + 55 * S);
        assert_eq!(clock.deadline(id), Some(start + 115 * S), "a renewal starts anew");
    }

    #[test]
    fn two_reports_of_one_stall_count_once() {
        let (mut clock, id, start) = clock(60_000);
        clock.add_outage(10 * S, start + 20 * S);
        clock.add_outage(12 * S, start + 21 * S);
        clock.add_outage(5 * S, start + 18 * S);
        assert_eq!(clock.deadline(id), Some(start + 71 * S));
    }

    #[test]
    fn after_an_outage_clients_have_a_fair_chance_to_renew() {
        let (mut clock, id, start) = clock(9_000);
        clock.add_outage(30 * S, start + 100 * S);
        assert_eq!(clock.deadline(id), Some(start + 103 * S));
        assert!(clock.expired(start + 102 * S, 10).is_empty());
        assert_eq!(clock.expired(start + 103 * S, 10), [id]);
    }

    #[test]
    fn an_expiry_that_did_not_reach_the_log_is_due_again() {
        let (mut clock, id, start) = clock(1_000);
        assert_eq!(clock.expired(start + S, 10), [id]);
        clock.retry_expiry(id, start + 2 * S);
        assert_eq!(clock.expired(start + 2 * S, 10), [id]);
    }

    #[test]
    fn an_expiry_on_its_way_is_not_undone_by_a_new_ttl() {
        let (mut clock, id, start) = clock(1_000);
        assert_eq!(clock.expired(start + S, 10), [id]);
        clock.start(id, start + S, 60_000);
        assert!(clock.get(id).expect("it lives").expiring);
        assert!(clock.expired(start + 100 * S, 10).is_empty(), "nor proposed twice");
    }

    #[test]
    fn a_renewal_within_an_outage_gains_no_more_than_a_ttl() {
        let (mut clock, id, start) = clock(10_000);
        clock.renew(id, start + 19 * S);
        clock.add_outage(20 * S, start + 20 * S);
        assert_eq!(clock.deadline(id), Some(start + 30 * S));
    }

    #[test]
    fn changing_the_ttl_again_and_again_leaves_one_entry() {
        let (mut clock, id, start) = clock(10_000);
        for n in 0..10_000u64 {
            clock.start(id, start + Duration::from_millis(n), 10_000 + n % 7);
        }
        assert_eq!(clock.due.len(), 1);
    }

    #[test]
    fn a_deadline_is_exact_on_both_sides_of_the_origin() {
        let nano = Duration::from_nanos(1);
        let century = 100 * 365 * 86_400 * S;
        for base in [*ORIGIN - S - nano, *ORIGIN - nano, *ORIGIN, *ORIGIN + century + nano] {
            for ttl in [S, 10 * century] {
                let mut clock = LeaseClock::default();
                clock.start(LeaseId(7), base, runtime::ms(ttl));
                assert!(clock.expired(base + ttl - nano, 10).is_empty());
                assert_eq!(clock.expired(base + ttl, 10), [LeaseId(7)]);
            }
        }
    }

    #[test]
    fn a_flood_takes_little_memory_and_gives_it_back() {
        assert_eq!(size_of::<(LeaseId, Timed)>(), 64);
        let (mut clock, id, start) = clock(10_000);
        let flood = (100..130_000).map(LeaseId);
        flood.clone().for_each(|lease| clock.start(lease, start, 1_000));
        flood.for_each(|lease| clock.remove(lease));
        assert!(clock.leases.capacity() < 130_000, "{}", clock.leases.capacity());
        assert!(clock.due.capacity() < 130_000, "{}", clock.due.capacity());
        assert_eq!(clock.expired(start + 10 * S, 2_000), [id]);
    }

    #[test]
    fn the_heap_does_not_outgrow_the_leases() {
        let mut clock = LeaseClock::default();
        let start = Instant::now();
        for n in 0..100_000u128 {
            clock.start(LeaseId(n), start, 86_400_000);
            clock.remove(LeaseId(n));
        }
        assert!(clock.due.len() <= 1_025);
    }
}
