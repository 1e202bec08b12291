//! Prepares a state from a backup, or from a cluster's last node, to serve as a new cluster.
//!
//! The old cluster may have made grants after that state was saved. We do not know them, so:
//!
//! - **Tokens** continue above a number, the *floor*, which must be above every token that the old
//!   cluster issued. Otherwise storage that checks tokens could not tell an old holder from a new
//!   one. The operator gives the floor, or an *automatic* one is computed from the state's age.
//! - **Leases** end, with their grants and tickets (places in queues).
//! - **Revisions**, which number the changes, jump ahead. Clients that watch events may have seen
//!   other changes under the next numbers.
//! - **The cluster** gets a new id, which keeps it apart from the old one.
//! - **A grant pause** blocks new grants while old ones may still be in use.
//!
//! This is a pure function of the state and [`Restore`], so every tool restores alike.
//!
//! After a possible loss of the log's last entries, the action `PauseGrants` takes the same
//! precautions in a running cluster. It keeps the cluster's id, and the grants that have a lease of
//! their own.

use crate::command::{EndedHow, Header, LeftHow};
use crate::ids::{ClusterId, LeaseId, Token};
use crate::machine::{LockTable, Step};
use crate::outcome::{Event, Outcome, Refusal};
use crate::state::Lease;
use std::fmt;

/// The least by which an automatic floor raises the tokens, and a restore raises the revisions. It
/// covers twelve days of a million grants per second.
pub const JUMP: u64 = 1 << 40;
/// The highest allowed token floor. It leaves room for [`JUMP`] more grants below the token limit.
pub const FLOOR_MAX: u64 = Token::LIMIT - 1 - JUMP;
/// How many more tokens an automatic floor skips for each millisecond of the state's age.
///
/// No real cluster grants this fast. So if one backup is restored twice, the second floor is above
/// all tokens that the first restored cluster has issued, provided that the clock has advanced.
pub const JUMP_A_MS: u64 = 1_000;
/// The most tokens that are skipped for a state's age, which corresponds to about nine years.
/// Without this cap, a clock that is far ahead could use up all tokens.
const JUMP_BY_AGE_MAX: u64 = 1 << 48;
/// The least by which an automatic floor exceeds the floor of an earlier restore.
///
/// It is smaller than [`JUMP`], because every practice restore adds it once more. At this size, the
/// tokens last for 130,000 restores.
const JUMP_AGAIN: u64 = 1 << 36;
/// The limit up to which a restore or a grant pause may raise the revision.
const REVISION_LIMIT: u64 = 1 << 62;
/// The longest grant pause, one year. That is longer than any TTL, and small enough to add to a
/// clock reading without an overflow.
const PAUSE_MS_MAX: u64 = 366 * 24 * 3_600_000;
/// The most tickets, grants or leases that one step of a restore ends.
const STEP_MAX: usize = 4_096;

/// The parameters of a restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Restore {
    /// The new cluster's id.
    pub cluster: ClusterId,
    /// Every token of the restored cluster is above this floor.
    pub token_floor: u64,
    /// The wall clock, in milliseconds.
    pub now_ms: u64,
    /// How long new grants are paused, in milliseconds; at most a year. The caller must supply
    /// this, because the state knows nothing of the TTLs that were granted after it was saved.
    pub pause_ms: u64,
}

/// The token floor that an earlier restore has used, and when.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UsedFloor {
    /// The token floor of that restore.
    pub floor: u64,
    /// The wall clock at that restore, in milliseconds.
    pub at_ms: u64,
}

impl UsedFloor {
    /// A floor above all tokens that can have been issued since the earlier restore.
    ///
    /// The result grows with the time since then. Even if the clock is behind, it is above the
    /// earlier floor by `JUMP_AGAIN`.
    #[must_use]
    pub fn next(self, now_ms: u64) -> u64 {
        self.floor.saturating_add(JUMP_AGAIN + jump_by_age(self.at_ms, now_ms))
    }
}

/// A token floor for restoring older backups after a clock that was far ahead has made the tokens
/// jump. The automatic floor of such a backup may be too low until a certain time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct InterimFloor {
    /// The token floor to use until `until_ms`.
    pub floor: u64,
    /// The time on the wall clock, in milliseconds, from which the automatic floor is high enough.
    pub until_ms: u64,
}

fn jump_by_age(then_ms: u64, now_ms: u64) -> u64 {
    now_ms.saturating_sub(then_ms).saturating_mul(JUMP_A_MS).min(JUMP_BY_AGE_MAX)
}

/// Why a restore is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestoreError {
    /// The floor is below a token that was already issued, so tokens would be issued twice.
    FloorTooLow {
        /// The requested floor.
        floor: u64,
        /// The newest token in the state.
        counter: u64,
    },
    /// The floor leaves too few tokens below 2^53.
    FloorTooHigh {
        /// The requested floor.
        floor: u64,
    },
    /// The wall clock shows a time before the state's last write, so the state's age is unknown,
    /// and no automatic floor can be computed from it.
    ClockBehind {
        /// By how much the wall clock is behind the state, in milliseconds.
        by_ms: u64,
    },
    /// Raising the revision would take it to its limit.
    NoRevision,
}

impl fmt::Display for RestoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::FloorTooLow { floor, counter } => write!(
                f,
                "the token floor {floor} is below {counter}, the newest token that is on record: \
                 tokens would be issued twice"
            ),
            Self::FloorTooHigh { floor } => {
                write!(
                    f,
                    "the token floor {floor} is too close to the token limit of 2^53: the highest \
                     floor is {FLOOR_MAX}"
                )
            }
            Self::ClockBehind { by_ms } => write!(
                f,
                "the clock of this machine is {by_ms} ms behind the last timestamp in the data, \
                 and an automatic token floor is computed from the data's age: set the clock if it \
                 is wrong. If the cluster's clock was ahead instead, \
                 give --token-floor a number above every token that was ever issued"
            ),
            Self::NoRevision => write!(f, "the revision counter has reached its limit"),
        }
    }
}

impl std::error::Error for RestoreError {}

impl LockTable {
    /// The automatic token floor for a restore of this state. It is above every token that can have
    /// been issued since the state was saved, at any realistic rate of grants.
    ///
    /// Fails if the wall clock is behind the state, because the state's age is then unknown.
    pub fn auto_token_floor(&self, now_ms: u64) -> Result<u64, RestoreError> {
        let date_ms = self.state.head.date_ms();
        if now_ms < date_ms {
            return Err(RestoreError::ClockBehind { by_ms: date_ms - now_ms });
        }
        Ok(self.state.head.last_token.saturating_add(self.jump(now_ms)))
    }

    /// The token floor after a *cold start*, which is a start after a majority of the voters was
    /// down. This state may then be an old copy, so the tokens jump ahead.
    ///
    /// The floor grows with the time since the state's last write, faster than any cluster grants.
    /// So it is above every token that a later state can have reached by now, even if that state
    /// made such jumps itself. If no time has passed by the stamps, the floor is the last token.
    ///
    /// The age is measured in stamps, which count no period twice. So a clock that flaps between
    /// two times does not raise the tokens again at each start, and cannot use them up.
    #[must_use]
    pub fn token_floor_by_age(&self, now_ms: u64) -> u64 {
        let head = &self.state.head;
        let mut later = *head;
        later.advance(now_ms);
        head.last_token.saturating_add(jump_by_age(head.at_ms, later.at_ms)).min(FLOOR_MAX)
    }

    /// The token floor that older backups need after the clock was far ahead, or `None` if their
    /// automatic floor is high enough.
    ///
    /// A cold start with a clock that is ahead makes the tokens jump in proportion to the error. An
    /// earlier backup knows nothing of that jump, and its automatic floor allows only [`JUMP`] for
    /// it. If the jump can have been larger, a restore with that floor could issue tokens twice. We
    /// estimate the error by how far the stamps are ahead of the clock.
    #[must_use]
    pub fn floor_for_outrun_backups(&self, now_ms: u64) -> Option<InterimFloor> {
        let mut head = self.state.head;
        head.advance(now_ms);
        if jump_by_age(now_ms, head.at_ms).min(head.last_token) <= JUMP {
            return None;
        }
        // The stamps run at half speed until the clock catches up with them. That takes twice their
        // current lead, so they meet at the newest stamp plus that lead.
        let until_ms = head.at_ms.saturating_add(head.at_ms - now_ms);
        let floor = head.last_token + JUMP + jump_by_age(self.state.head.at_ms, until_ms);
        // Round the floor up, so that it does not change with every grant while an operator is
        // copying it.
        Some(InterimFloor { floor: floor.next_multiple_of(JUMP).min(FLOOR_MAX), until_ms })
    }

    fn jump(&self, now_ms: u64) -> u64 {
        JUMP + jump_by_age(self.state.head.date_ms(), now_ms)
    }

    /// The longest TTL that any open lease ever had.
    #[must_use]
    pub fn longest_ttl_ms(&self) -> u64 {
        self.state.leases.iter().map(|(_, lease)| lease.longest_ttl_ms).max().unwrap_or(0)
    }

    /// The length of the pending grant pause in milliseconds, or 0 if grants are not paused. A
    /// leader counts it from its takeover.
    #[must_use]
    pub fn pause_ms(&self) -> u64 {
        self.state.head.pause_ms
    }

    /// Starts a restore: sets the new cluster id, raises the tokens and revisions, and pauses
    /// grants.
    ///
    /// The caller must then run the returned iterator to its end, which ends all tickets, grants
    /// and leases. Fails without any change if tokens could repeat or run out.
    pub fn restore(&mut self, restore: &Restore) -> Result<Restoring<'_>, RestoreError> {
        let Restore { cluster, token_floor, now_ms, pause_ms } = *restore;
        let counter = self.state.head.last_token;
        if token_floor < counter {
            return Err(RestoreError::FloorTooLow { floor: token_floor, counter });
        }
        if token_floor > FLOOR_MAX.max(counter) {
            return Err(RestoreError::FloorTooHigh { floor: token_floor });
        }
        // Raise the revision at least as far as the tokens. If the clock is behind, the jump by age
        // is too small, but a high enough token floor then keeps revisions from repeating too.
        let jump = self.jump(now_ms).max(token_floor - counter);
        let revision = self.state.head.revision.checked_add(jump);
        let revision = revision.filter(|revision| *revision < REVISION_LIMIT);
        let head = &mut self.state.head;
        head.revision = revision.ok_or(RestoreError::NoRevision)?;
        head.cluster = Some(cluster);
        head.last_token = token_floor;
        head.advance(now_ms);
        head.pause_ms = pause_ms.min(PAUSE_MS_MAX);
        Ok(Restoring { table: self })
    }
}

/// Ends the restored tickets, grants and leases in steps, and yields each step's events.
#[derive(Debug)]
pub struct Restoring<'a> {
    table: &'a mut LockTable,
}

impl Iterator for Restoring<'_> {
    type Item = Vec<Event>;

    fn next(&mut self) -> Option<Vec<Event>> {
        let mut events = Vec::new();
        let header = Header { term: 0, at_ms: self.table.state.head.date_ms() };
        Step::new(&mut self.table.state, header, &mut events).end_some();
        (!events.is_empty() || self.table.state.leases.len() > 0).then_some(events)
    }
}

impl Step<'_> {
    /// Does one step of a restore: ends some tickets, or if none are left, some leases with their
    /// grants. Tickets go first, so that no waiter can get a lock that the restore frees.
    fn end_some(&mut self) {
        if !self.end_some_tickets(LeftHow::LeaseEnded) {
            self.end_some_leases(|_| true);
        }
    }

    /// Ends as many tickets as one step may. Returns false if there were none left.
    fn end_some_tickets(&mut self, how: LeftHow) -> bool {
        let tickets = self.state.tickets.iter().map(|(_, ticket)| ticket.clone());
        let tickets: Vec<_> = tickets.take(STEP_MAX).collect();
        for ticket in &tickets {
            self.end_ticket(ticket, how);
            self.drop_idle(&ticket.resource);
        }
        !tickets.is_empty()
    }

    /// Ends the leases for which `ends` is true, with their grants, as far as one step may. Returns
    /// false if there were no such leases left.
    fn end_some_leases(&mut self, ends: fn(&Lease) -> bool) -> bool {
        let leases = self.state.leases.iter().filter(|(_, lease)| ends(lease)).take(STEP_MAX);
        let leases: Vec<(LeaseId, EndedHow)> =
            leases.map(|(id, lease)| (*id, lease.ending().unwrap_or(EndedHow::Restored))).collect();
        let mut budget = STEP_MAX;
        let mut touched = Vec::new();
        for &(id, how) in &leases {
            if budget == 0 {
                break;
            }
            self.end_within(id, how, &mut budget, &mut touched);
        }
        touched.iter().for_each(|resource| self.drop_idle(resource));
        !leases.is_empty()
    }

    /// Makes all later tokens higher than `floor`, which is capped at [`FLOOR_MAX`]. A floor below
    /// the last token changes nothing. Skipping tokens is always safe, because fences only need
    /// them to rise.
    pub(crate) fn raise_token_floor(&mut self, floor: u64) -> Outcome {
        self.state.head.last_token = self.state.head.last_token.max(floor.min(FLOOR_MAX));
        Outcome::Done { more: false }
    }

    /// Pauses grants after the last entries of the log may have been lost.
    ///
    /// Clients may hold grants from those entries, which this state does not know. So no new grant
    /// is made until they would have expired, and later tokens are above `floor`. `ttl_ms` is the
    /// longest TTL that the lost entries may have granted.
    pub(crate) fn pause_grants(&mut self, floor: u64, ttl_ms: u64) -> Outcome {
        // A grant in the lost entries may be on a lease that was opened earlier and is still open.
        // So the pause must also outlast the longest TTL of any open lease.
        let open = self.state.leases.iter().map(|(_, lease)| lease.longest_ttl_ms);
        let pause_ms = open.fold(ttl_ms.min(self.state.limits.ttl_max_ms), u64::max);
        let head = &mut self.state.head;
        head.pause_ms = head.pause_ms.max(pause_ms.min(PAUSE_MS_MAX));
        head.revision = head.revision.max((head.revision + JUMP).min(REVISION_LIMIT));
        // Empty all queues. The pause stops only new acquires, so a release would still hand its
        // lock to a waiter, although a lost entry may have granted it to somebody else.
        while self.end_some_tickets(LeftHow::Disconnected) {}
        // End all explicit leases. A keep-alive names only the lease, and not its grants. If it
        // succeeded, the client would go on relying on a grant of that lease that was in the lost
        // entries, even after the pause. A single lease has only its one known grant, so it can
        // stay.
        while self.end_some_leases(|lease| !lease.single()) {}
        self.raise_token_floor(floor)
    }

    pub(crate) fn end_grant_pause(&mut self) -> Outcome {
        match std::mem::take(&mut self.state.head.pause_ms) {
            0 => Outcome::Refused(Refusal::Void),
            _ => Outcome::Done { more: false },
        }
    }
}
