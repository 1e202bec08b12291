//! Limits the holders of a domain while the resource behind its locks is slow.
//!
//! A lock's hold time is the latency of that resource, and the number of holders is its concurrency.
//! The operator names the *target*, which is the longest hold time that is still of use. A domain
//! becomes *limited* when most of its recent holders outlast the target, or when holders that were
//! quick stop releasing for a third of it.
//!
//! By Little's law, the domain finishes in time as many holders as it released within the last target.
//! So that number is the limit, plus two with which the domain can show that it has recovered. Each
//! release raises the limit by one, and the limit lifts after two targets without a refusal.
//!
//! A holder that is older than two targets is written off. Otherwise dead holders would block the
//! domain until they expire, and callers that give up late would count as throughput.

use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

const SLOTS_PER_TARGET: u32 = 8;
/// The ring spans two targets.
const SLOTS: usize = 16;
/// So many holders are always admitted.
const PROBES: u64 = 2;
/// Fewer grants do not tell a slow resource from a few long jobs.
const GRANTS_MIN: u64 = 8;

/// What happened in an eighth of the target.
#[derive(Debug, Clone, Copy, Default)]
struct Slot {
    /// Tokens rise, so they tell in which slot a grant was made.
    first_token: Option<u64>,
    granted: u64,
    /// How many of those grants are still held.
    held: u64,
    released: u64,
    /// How many of those releases ended a hold that was shorter than a slot.
    quick: u64,
}

/// The recent holders of one domain, and whether they are limited.
#[derive(Debug)]
pub struct HolderLimit {
    target: Duration,
    /// Newest first.
    slots: [Slot; SLOTS],
    slot_began: Instant,
    now: Instant,
    /// For how many more slots the domain is limited.
    limited_slots: usize,
    refused: u64,
}

/// The holders of a domain that has a target, as an operator sees them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HolderStatus {
    /// The longest hold time that is still of use.
    pub target: Duration,
    /// The holders that are not written off.
    pub holders: u64,
    /// How many holders are admitted. `None` while the domain is not limited.
    pub limit: Option<u64>,
    /// The refusals since the domain became limited.
    pub refused: u64,
}

impl HolderLimit {
    /// Knows of no holder, and so admits everybody.
    #[must_use]
    pub fn new(target: Duration, now: Instant) -> Self {
        let slots = [Slot::default(); SLOTS];
        Self { target, slots, slot_began: now, now, limited_slots: 0, refused: 0 }
    }

    /// The longest hold time that is still of use.
    #[must_use]
    pub fn target(&self) -> Duration {
        self.target
    }

    /// Moves on to `now`. The other methods act at the time of the last such call.
    pub fn advance(&mut self, now: Instant) {
        self.now = now;
        let elapsed = now.saturating_duration_since(self.slot_began);
        let passed = elapsed.div_duration_f64(self.slot_length()) as u32;
        self.slot_began += self.slot_length() * passed;
        self.begin_slots(SLOTS.min(passed as usize));
    }

    /// Moves on by the time that has `passed`, on a node that does not lead.
    ///
    /// Such a node sees no refusals. So it asks for room once in each slot, and is then limited
    /// whenever a leader would be.
    pub fn follow(&mut self, passed: Duration) {
        let until = self.now + passed;
        for _ in 0..2 * SLOTS {
            let next_slot = self.slot_began + self.slot_length();
            if next_slot > until {
                break;
            }
            self.advance(next_slot);
            let _ = self.admit(0, false);
        }
        self.advance(until);
    }

    /// Lets a new leader go on at `now` where it has stopped following. Its holders had no leader to
    /// release to in between, so that time does not count.
    pub fn take_over(&mut self, now: Instant) {
        self.now = now;
        self.slot_began = now;
        self.refused = 0;
    }

    /// Counts a new grant.
    pub fn granted(&mut self, token: u64) {
        let now = &mut self.slots[0];
        now.first_token.get_or_insert(token);
        now.granted += 1;
        now.held += 1;
    }

    /// Counts the end of a grant. `released_after` is its hold time, if its holder has released it.
    pub fn ended(&mut self, token: u64, released_after: Option<Duration>) {
        let Some(age) = self.age_of(token) else { return };
        // A follower that installs a snapshot misses grants.
        self.slots[age].held = self.slots[age].held.saturating_sub(1);
        if let Some(held) = released_after {
            self.slots[0].released += 1;
            self.slots[0].quick += u64::from(held < self.slot_length());
        }
    }

    /// Whether a live grant of this domain counts among the holders.
    #[must_use]
    pub fn counts(&self, token: u64) -> bool {
        self.age_of(token).is_some()
    }

    /// Decides whether there is room for one more holder, and otherwise returns the limit.
    ///
    /// `unapplied` acquires were admitted, and are not granted yet. A *patient* caller will ask
    /// again. It gets a little more room, or callers that arrive more often would take every place.
    pub fn admit(&mut self, unapplied: u64, is_patient: bool) -> Result<(), u64> {
        if self.limited_slots == 0 && self.has_stalled() {
            // These releases describe the healthy past.
            self.slots[4..=7].iter_mut().for_each(|slot| slot.released = 0);
            self.limited_slots = SLOTS;
        }
        let limit = self.limit();
        let extra = if is_patient { 1 + limit / 8 } else { 0 };
        let has_room = self.holders() + unapplied < limit + extra;
        if has_room || (self.limited_slots == 0 && !self.is_slow()) {
            return Ok(());
        }
        self.limited_slots = SLOTS;
        self.refused += 1;
        Err(limit)
    }

    /// What an operator sees.
    #[must_use]
    pub fn status(&self) -> HolderStatus {
        let limit = (self.limited_slots > 0).then(|| self.limit());
        HolderStatus { target: self.target, holders: self.holders(), limit, refused: self.refused }
    }

    /// Whether most holders outlast the target, and the newer ones are on their way to do so.
    fn is_slow(&self) -> bool {
        let mut overdue = (9..SLOTS).map(|oldest| self.sum(9..=oldest));
        let overdue = overdue.find(|it| it.granted >= GRANTS_MIN).unwrap_or(self.sum(9..=15));
        let newer = self.sum(4..=8);
        2 * newer.held > newer.granted && overdue.held >= 4 && 2 * overdue.held > overdue.granted
    }

    /// Whether holders that were quick have stopped releasing. Without this test, a frozen resource
    /// would take all threads of its callers before any hold reaches the target.
    fn has_stalled(&self) -> bool {
        // At a low rate, it takes more than three slots to see enough grants.
        let enough = (3..=6).find(|oldest| self.sum(1..=*oldest).granted >= GRANTS_MIN);
        let Some(oldest) = enough else { return false };
        let granted = self.sum(1..=oldest).granted;
        self.sum(3..=oldest).held >= 2
            && 4 * self.sum(0..=oldest).released < granted
            && 2 * self.sum(oldest + 1..=2 * oldest + 1).quick >= granted
    }

    fn limit(&self) -> u64 {
        self.sum(0..=7).released + PROBES
    }

    fn holders(&self) -> u64 {
        self.sum(0..=15).held
    }

    fn sum(&self, ages: RangeInclusive<usize>) -> Slot {
        let mut sum = Slot::default();
        for slot in &self.slots[ages] {
            sum.granted += slot.granted;
            sum.held += slot.held;
            sum.released += slot.released;
            sum.quick += slot.quick;
        }
        sum
    }

    fn age_of(&self, token: u64) -> Option<usize> {
        self.slots.iter().position(|slot| slot.first_token.is_some_and(|first| first <= token))
    }

    fn slot_length(&self) -> Duration {
        self.target / SLOTS_PER_TARGET
    }

    fn begin_slots(&mut self, count: usize) {
        self.slots.rotate_right(count);
        self.slots[..count].fill(Slot::default());
        self.limited_slots = self.limited_slots.saturating_sub(count);
        if self.limited_slots == 0 {
            self.refused = 0;
        }
    }
}
