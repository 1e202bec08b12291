//! Limits the number of lock holders in a domain while the resource behind its locks, such as a
//! database, is slow.
//!
//! A lock's hold time is the latency of that resource, and the number of holders is its
//! concurrency. The operator sets the *target*, which is the longest hold time that is still of
//! use. It is also the unit of time here: with a target of 2 s, "the last target" is the last 2 s,
//! and "two targets" are 4 s. A domain becomes *limited* when most of its recent holders outlast
//! the target, or when holders that were quick stop releasing for about a third of the target.
//!
//! By Little's law, the number of concurrent holders that can finish within the target equals the
//! number of locks that were released within the last target. The limit is that number, plus two
//! holders with which the domain can show that it has recovered. Each release raises the limit by
//! one, and the limit lifts after two targets without a refusal.
//!
//! A holder that is older than two targets is not counted, and neither is its release. Otherwise
//! dead holders would block the domain until they expire, and callers that give up late would count
//! as throughput.
//!
//! The counts are kept in 16 *slots* of an eighth of the target each. A slot's *age* is its index:
//! slot 0 is the current one, the slots 0 to 7 cover the last target, and a holder that was granted
//! in slot 9 or an older one has outlasted the target.

use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

const SLOTS_PER_TARGET: u32 = 8;
/// The slots together span two targets.
const SLOTS: usize = 16;
/// This many holders are admitted even if nothing is released. Without them, a limited domain could
/// never show that its resource has recovered.
const PROBES: u64 = 2;
/// The number of grants from which we judge whether the holders are slow. Fewer do not tell a slow
/// resource from a few long jobs.
const GRANTS_MIN: u64 = 8;

/// What happened in an eighth of the target.
#[derive(Debug, Clone, Copy, Default)]
struct Slot {
    /// The token of the slot's first grant. Tokens only rise, so a grant's token tells in which
    /// slot it was made, and no record of single grants is needed.
    first_token: Option<u64>,
    granted: u64,
    /// How many of those grants are still held.
    held: u64,
    /// The releases during this slot, whichever slot their grants were made in.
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
    /// The number of holders that got their grant within the last two targets.
    pub holders: u64,
    /// How many holders are admitted. `None` while the domain is not limited.
    pub limit: Option<u64>,
    /// The refusals since the domain became limited.
    pub refused: u64,
}

impl HolderLimit {
    /// Starts without any holders, and so admits everybody at first.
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

    /// Advances the time to `now`. The other methods act at the time of the last such call.
    pub fn advance(&mut self, now: Instant) {
        self.now = now;
        let elapsed = now.saturating_duration_since(self.slot_began);
        let passed = elapsed.div_duration_f64(self.slot_length()) as u32;
        self.slot_began += self.slot_length() * passed;
        self.begin_slots(SLOTS.min(passed as usize));
    }

    /// Advances the time by `passed`, on a node that is not the leader.
    ///
    /// Only [`Self::admit`] makes a domain limited, and a follower gets no acquires to admit. So it
    /// simulates one acquire in each slot. It is then limited whenever the leader would be, and can
    /// keep the limit if it becomes the leader.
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

    /// Continues at `now` with the counts that this node had as a follower, when it becomes the
    /// leader. The time since the last [`Self::follow`] is skipped, because holders had no leader
    /// to send their releases to, and would wrongly look slow.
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
        // The subtraction saturates, because a follower that installs a snapshot has not counted
        // the grants in it.
        self.slots[age].held = self.slots[age].held.saturating_sub(1);
        if let Some(held) = released_after {
            self.slots[0].released += 1;
            self.slots[0].quick += u64::from(held < self.slot_length());
        }
    }

    /// Whether a live grant of this domain is recent enough to count among the holders.
    #[must_use]
    pub fn counts(&self, token: u64) -> bool {
        self.age_of(token).is_some()
    }

    /// Decides whether there is room for one more holder. The error is the current limit.
    ///
    /// `unapplied` is the number of acquires that were admitted and are not granted yet. A caller
    /// that `has_long_wait` will retry after a refusal. It gets a little more room, or callers that
    /// arrive more often would take every free place.
    pub fn admit(&mut self, unapplied: u64, has_long_wait: bool) -> Result<(), u64> {
        if self.limited_slots == 0 && self.has_stalled() {
            // The holders have stopped releasing, and the releases in the older half of the last
            // target are from before that stall. Counting them would set the limit to the
            // throughput of the healthy resource.
            self.slots[4..=7].iter_mut().for_each(|slot| slot.released = 0);
            self.limited_slots = SLOTS;
        }
        let limit = self.limit();
        let extra = if has_long_wait { 1 + limit / 8 } else { 0 };
        let has_room = self.holders() + unapplied < limit + extra;
        if has_room || (self.limited_slots == 0 && !self.is_slow()) {
            return Ok(());
        }
        self.limited_slots = SLOTS;
        self.refused += 1;
        Err(limit)
    }

    /// Returns the figures that operators see.
    #[must_use]
    pub fn status(&self) -> HolderStatus {
        let limit = (self.limited_slots > 0).then(|| self.limit());
        HolderStatus { target: self.target, holders: self.holders(), limit, refused: self.refused }
    }

    /// Whether most holders outlast the target. Both of these must be true:
    ///
    /// - Of the grants that are just older than the target, more than half and at least four are
    ///   still held. The range of slots is extended backwards until it has `GRANTS_MIN` grants.
    /// - Of the grants that are between half a target and a target old, more than half are still
    ///   held, so the slowness has not ended.
    fn is_slow(&self) -> bool {
        let mut overdue = (9..SLOTS).map(|oldest| self.sum(9..=oldest));
        let overdue = overdue.find(|it| it.granted >= GRANTS_MIN).unwrap_or(self.sum(9..=15));
        let newer = self.sum(4..=8);
        2 * newer.held > newer.granted && overdue.held >= 4 && 2 * overdue.held > overdue.granted
    }

    /// Whether holders that were quick have stopped releasing. Without this test, a frozen resource
    /// would block all threads of its callers before any hold reaches the target.
    ///
    /// It looks at the last few slots, and all of these must be true:
    ///
    /// - At least two holders from slot 3 or an older one still hold their locks.
    /// - The releases in these slots are fewer than a quarter of the grants.
    /// - In an equally long period before, the quick releases were at least half of that number of
    ///   grants.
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

    /// Adds up the counts of the slots with these ages.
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

    /// The age of the slot in which this token was granted. `None` if the grant is older than all
    /// slots.
    fn age_of(&self, token: u64) -> Option<usize> {
        self.slots.iter().position(|slot| slot.first_token.is_some_and(|first| first <= token))
    }

    fn slot_length(&self) -> Duration {
        self.target / SLOTS_PER_TARGET
    }

    /// Starts `count` empty slots, and drops as many of the oldest.
    fn begin_slots(&mut self, count: usize) {
        self.slots.rotate_right(count);
        self.slots[..count].fill(Slot::default());
        self.limited_slots = self.limited_slots.saturating_sub(count);
        if self.limited_slots == 0 {
            self.refused = 0;
        }
    }
}
