//! Restarts a state from a backup or from a cluster's last node.
//!
//! Grants made after that state are unknown, so:
//!
//! - **Tokens** continue above a floor that the operator vouches for.
//! - **Leases** end, with their grants and tickets.
//! - **Revisions** jump first: watchers may have seen other changes under the next numbers.
//! - **The cluster** gets a new id, which keeps it apart from the old one.
//! - **A grant pause** blocks new grants while old ones may still be in use.
//!
//! This is a pure function of the state and [`Restore`], so every tool restores alike.
//!
//! A log that may have lost its last entries takes the same precautions by a command, but keeps its
//! cluster and the leases of single grants.

use crate::command::{EndedHow, LeftHow};
use crate::ids::{ClusterId, LeaseId, Token};
use crate::machine::{LockTable, Step};
use crate::outcome::{Event, Outcome, Refusal};
use crate::state::Lease;
use std::fmt;

/// The base jump of tokens and revisions. It covers twelve days at a million per second.
pub const JUMP: u64 = 1 << 40;
/// The highest token floor: it leaves room for [`JUMP`] more grants.
pub const FLOOR_MAX: u64 = Token::LIMIT - 1 - JUMP;
/// The extra jump per millisecond of age, above any real rate. Two restores of one state thus never
/// repeat a number, provided that the clock advances.
pub const JUMP_A_MS: u64 = 1_000;
/// Caps the extra jump at nine years, so that a wrong clock cannot exhaust the tokens.
const JUMP_BY_AGE_MAX: u64 = 1 << 48;
/// The least by which an automatic floor exceeds an earlier one. It is smaller than [`JUMP`] since
/// every restore drill adds it: there is room for 130,000.
const JUMP_AGAIN: u64 = 1 << 36;
/// No revision reaches this.
const REVISION_LIMIT: u64 = 1 << 62;
/// The longest grant pause, one year: above any TTL, and safe to add to a clock.
const PAUSE_MS_MAX: u64 = 366 * 24 * 3_600_000;
/// Grants, tickets and leases that one step ends.
const PIECE: usize = 4_096;

/// The parameters of a restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Restore {
    /// The new cluster's id.
    pub cluster: ClusterId,
    /// Every new token is above this.
    pub token_floor: u64,
    /// The wall clock, in milliseconds.
    pub now_ms: u64,
    /// How long grants are blocked, at most a year. The default is the longest TTL of an open
    /// lease.
    pub pause_ms: Option<u64>,
}

/// The token floor of an earlier restore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UsedFloor {
    /// The floor.
    pub floor: u64,
    /// The wall clock at that restore, in milliseconds.
    pub at_ms: u64,
}

impl UsedFloor {
    /// A floor above all tokens issued since that restore. The clock can only raise it.
    #[must_use]
    pub fn next(self, now_ms: u64) -> u64 {
        self.floor.saturating_add(JUMP_AGAIN + jump_by_age(self.at_ms, now_ms))
    }
}

/// A token floor that is high enough until a time, from which on the automatic one is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct InterimFloor {
    /// The floor.
    pub floor: u64,
    /// That time on the wall clock, in milliseconds.
    pub until_ms: u64,
}

fn jump_by_age(then_ms: u64, now_ms: u64) -> u64 {
    now_ms.saturating_sub(then_ms).saturating_mul(JUMP_A_MS).min(JUMP_BY_AGE_MAX)
}

/// Why a restore is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestoreError {
    /// The floor is below an issued token.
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
    /// The clock is behind the state, so an automatic floor cannot use the state's age.
    ClockBehind {
        /// By how much the wall clock is behind the state, in milliseconds.
        by_ms: u64,
    },
    /// No grant pause was given, and there is no open lease to derive one from.
    NothingOpen,
    /// The revisions are used up.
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
            Self::NothingOpen => write!(
                f,
                "no lease is open in this data, so the TTL of locks that were granted after it \
                 was written is unknown: set the grant pause to the longest TTL that clients use, \
                 or skip the pause if no client can still hold a lock"
            ),
            Self::NoRevision => write!(f, "the revision counter has reached its limit"),
        }
    }
}

impl std::error::Error for RestoreError {}

impl LockTable {
    /// A floor above every token issued since this state, at any realistic rate. Fails if the wall
    /// clock is behind the state.
    pub fn auto_token_floor(&self, now_ms: u64) -> Result<u64, RestoreError> {
        let date_ms = self.state.head.date_ms();
        if now_ms < date_ms {
            return Err(RestoreError::ClockBehind { by_ms: date_ms - now_ms });
        }
        Ok(self.state.head.last_token.saturating_add(self.jump(now_ms)))
    }

    /// A floor above every token that a later state can have reached by now, also by such a floor.
    /// It is the last token if the wall clock is behind the state. The age is that of the stamps, which
    /// count no time twice, so a clock that flaps does not use up the tokens.
    #[must_use]
    pub fn token_floor_by_age(&self, now_ms: u64) -> u64 {
        let head = &self.state.head;
        let mut later = *head;
        later.advance(now_ms);
        head.last_token.saturating_add(jump_by_age(head.at_ms, later.at_ms)).min(FLOOR_MAX)
    }

    /// The floor for a backup from before the stamps got ahead of the clock, if a token jump by their lead
    /// can have passed its automatic floor.
    #[must_use]
    pub fn floor_for_outrun_backups(&self, now_ms: u64) -> Option<InterimFloor> {
        let mut head = self.state.head;
        head.advance(now_ms);
        if jump_by_age(now_ms, head.at_ms).min(head.last_token) <= JUMP {
            return None;
        }
        // At half speed, the stamps advance by their lead once more before the clock has caught up.
        let until_ms = head.at_ms.saturating_add(head.at_ms - now_ms);
        let floor = head.last_token + JUMP + jump_by_age(self.state.head.at_ms, until_ms);
        // Rounded up, so that the number stays the same while an operator copies it.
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

    /// How long a leader blocks grants after its takeover.
    #[must_use]
    pub fn pause_ms(&self) -> u64 {
        self.state.head.pause_ms
    }

    /// Starts a restore. The caller must exhaust the returned iterator to complete it.
    ///
    /// Fails without changes if tokens could repeat or run out.
    pub fn restore(&mut self, restore: &Restore) -> Result<Restoring<'_>, RestoreError> {
        let Restore { cluster, token_floor, now_ms, pause_ms } = *restore;
        let counter = self.state.head.last_token;
        if token_floor < counter {
            return Err(RestoreError::FloorTooLow { floor: token_floor, counter });
        }
        if token_floor > FLOOR_MAX.max(counter) {
            return Err(RestoreError::FloorTooHigh { floor: token_floor });
        }
        // The grant pause of an earlier restore may not have ended.
        let longest_ms = self.longest_ttl_ms().max(self.state.head.pause_ms);
        if pause_ms.is_none() && longest_ms == 0 {
            return Err(RestoreError::NothingOpen);
        }
        // Revisions rise with the floor, so a clock that is behind does not repeat them either.
        let jump = self.jump(now_ms).max(token_floor - counter);
        let revision = self.state.head.revision.checked_add(jump);
        let revision = revision.filter(|revision| *revision < REVISION_LIMIT);
        let head = &mut self.state.head;
        head.revision = revision.ok_or(RestoreError::NoRevision)?;
        head.cluster = Some(cluster);
        head.last_token = token_floor;
        head.advance(now_ms);
        head.pause_ms = pause_ms.unwrap_or(longest_ms).min(PAUSE_MS_MAX);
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
        Step::new(&mut self.table.state, 0, &mut events).end_some();
        (!events.is_empty() || self.table.state.leases.len() > 0).then_some(events)
    }
}

impl Step<'_> {
    /// Ends all tickets first, so that none is granted when a grant ends.
    fn end_some(&mut self) {
        if !self.end_some_tickets(LeftHow::LeaseEnded) {
            self.end_some_leases(|_| true);
        }
    }

    /// Returns whether there were any.
    fn end_some_tickets(&mut self, how: LeftHow) -> bool {
        let tickets = self.state.tickets.iter().map(|(_, ticket)| ticket.clone());
        let tickets: Vec<_> = tickets.take(PIECE).collect();
        for ticket in &tickets {
            self.end_ticket(ticket, how);
            self.drop_idle(&ticket.resource);
        }
        !tickets.is_empty()
    }

    /// Returns whether there were any of those that `ends` selects.
    fn end_some_leases(&mut self, ends: fn(&Lease) -> bool) -> bool {
        let leases = self.state.leases.iter().filter(|(_, lease)| ends(lease)).take(PIECE);
        let leases: Vec<(LeaseId, EndedHow)> =
            leases.map(|(id, lease)| (*id, lease.ending().unwrap_or(EndedHow::Restored))).collect();
        let (mut budget, mut touched) = (PIECE, Vec::new());
        for &(id, how) in &leases {
            if budget == 0 {
                break;
            }
            self.end_within(id, how, &mut budget, &mut touched);
        }
        touched.iter().for_each(|resource| self.drop_idle(resource));
        !leases.is_empty()
    }

    /// Skipping tokens is always safe: they only have to rise.
    pub(crate) fn raise_token_floor(&mut self, floor: u64) -> Outcome {
        self.state.head.last_token = self.state.head.last_token.max(floor.min(FLOOR_MAX));
        Outcome::Done { more: false }
    }

    pub(crate) fn pause_grants(&mut self, floor: u64, ttl_ms: u64) -> Outcome {
        // A lost grant may belong to a lease that is still open.
        let open = self.state.leases.iter().map(|(_, lease)| lease.longest_ttl_ms);
        let pause_ms = open.fold(ttl_ms.min(self.state.limits.ttl_max_ms), u64::max);
        let head = &mut self.state.head;
        head.pause_ms = head.pause_ms.max(pause_ms.min(PAUSE_MS_MAX));
        head.revision = head.revision.max((head.revision + JUMP).min(REVISION_LIMIT));
        // A release would hand its lock to a waiter, paused or not.
        while self.end_some_tickets(LeftHow::Disconnected) {}
        // A keep-alive names no grants, so it would also renew a client's belief in a lost one.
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
