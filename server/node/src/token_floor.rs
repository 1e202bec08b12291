//! The token floor, for storage that has seen higher tokens from an earlier service.

use crate::answer::Failure;
use crate::runtime;
use crate::token_jump::TokenJump;
use leasehold_core::restore::{FLOOR_MAX, JUMP, JUMP_A_MS};
use leasehold_core::{Command, LockTable, Token};
use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// How long a fence check of an unissued token is remembered. It may be a typo.
const REMEMBERED: Duration = Duration::from_secs(600);

/// An automatic floor rises with the time since 2026-01-01T00:00:00Z.
const EPOCH_MS: u64 = 1_767_225_600_000;
const RISE_PER_MS: u64 = 100;
/// Reached after 89 years: a wrong clock must not use up the tokens.
const RISE_MAX: u64 = 1 << 48;
/// The same for the rise that keeps pace with token jumps. It is reached after 142 years.
const JUMPS_MAX: u64 = 1 << 52;

/// Above which token a leader grants. Once a cluster has passed its floor, the floor changes
/// nothing, so the setting can stay.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TokenFloor {
    /// The newest token has to be at least this.
    least: u64,
    /// The counter is raised to this otherwise; with 0 the node only reports the gap.
    raise_to: u64,
}

impl TokenFloor {
    /// Every token is above `floor`.
    #[must_use]
    pub fn at(floor: u64) -> Self {
        let floor = floor.min(FLOOR_MAX);
        Self { least: floor, raise_to: floor }
    }

    /// What it ensures, without the part that depends on the time of the start.
    pub(crate) fn promise(self) -> (u64, bool) {
        (self.least, self.raise_to > 0)
    }

    /// Well above what storage has `seen`: the earlier service may have issued tokens that never
    /// reached it. If none reached it, only the time tells this service from that one.
    #[must_use]
    pub fn above(seen: u64) -> Self {
        let elapsed_ms = runtime::system_clock_ms().saturating_sub(EPOCH_MS);
        let rise = JUMP + elapsed_ms.saturating_mul(RISE_PER_MS).min(RISE_MAX);
        let above_jumps = JUMP + elapsed_ms.saturating_mul(JUMP_A_MS).min(JUMPS_MAX);
        let floor = seen.saturating_add(rise).max(above_jumps);
        Self { least: seen.max(1), raise_to: floor.min(FLOOR_MAX) }
    }

    /// The same floor; the node reports when storage has `seen` more than was issued.
    #[must_use]
    pub fn having_seen(self, seen: u64) -> Self {
        Self { least: self.least.max(seen), ..self }
    }

    /// The floor that has yet to be put in force.
    pub(crate) fn pending(self, table: &LockTable) -> Option<u64> {
        if table.last_token().0 >= self.raise_to {
            return None;
        }
        // After a jump, the counter does not tell whether anything was granted. One below the
        // margin of an automatic floor has had none, and nobody relies on its being small.
        let least = match TokenJump::of(table) {
            TokenJump::On => self.least.max(JUMP),
            TokenJump::Off => self.least,
        };
        (table.last_token().0 < least).then_some(self.raise_to)
    }
}

/// The floor of a running node, and signs that it needs one.
#[derive(Debug)]
pub(crate) struct FloorWatch {
    floor: TokenFloor,
    unissued: Mutex<Option<(Token, Instant)>>,
}

impl FloorWatch {
    pub(crate) fn new(floor: TokenFloor) -> Self {
        Self { floor, unissued: Mutex::new(None) }
    }

    /// Storage asked about a token that this cluster has not issued.
    pub(crate) fn note_unissued(&self, token: Token) {
        *self.unissued.lock() = Some((token, runtime::now()));
    }

    /// The highest token that is known to exist outside of this cluster.
    pub(crate) fn highest_outside(&self) -> u64 {
        let asked = self.unissued.lock().filter(|(_, at)| runtime::since(*at) < REMEMBERED);
        asked.map_or(0, |(token, _)| token.0).max(self.floor.least)
    }

    /// Nothing is granted before the floor is in force.
    pub(crate) fn check(&self, table: &LockTable) -> Result<(), Failure> {
        match (self.floor.pending(table), table.command_version()) {
            (None, _) => Ok(()),
            (_, command_version @ ..Command::SECOND) => {
                Err(Failure::CommandVersionTooLow { needs: Command::SECOND, command_version })
            }
            _ => Err(Failure::NotReady),
        }
    }
}
