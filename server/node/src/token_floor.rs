//! The token floor: a number that all new tokens exceed.
//!
//! Fenced storage refuses tokens below the highest that it has seen. If it has seen higher tokens
//! from an earlier service, it refuses every new holder, and accepts the old ones.
//!
//! The *token jump* prevents that by default. It raises the counter to at least the [`clock_floor`]
//! at the first start, and at a *cold start*, which follows a time in which a majority of the
//! voters was down. The operator sets a [`TokenFloor`] if the earlier tokens were above the clock
//! floor, or if the jump is off.

use crate::runtime;
use leasehold_core::restore::{FLOOR_MAX, JUMP, JUMP_A_MS};
use leasehold_core::{LockTable, Token};
use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// How long a node remembers that a fence check named a token which this cluster has not issued.
/// The token may be a typo, so the warning that it causes must not last for ever.
const REMEMBERED: Duration = Duration::from_secs(600);

/// 2026-01-01T00:00:00Z. An automatic floor rises with the time since then, so that a service which
/// starts later gets a higher floor.
const EPOCH_MS: u64 = 1_767_225_600_000;
const RISE_PER_MS: u64 = 100;
/// The most that an automatic floor gains from [`RISE_PER_MS`], so that a clock which is far ahead
/// cannot use up the tokens. A correct clock reaches the cap after 89 years.
const RISE_MAX: u64 = 1 << 48;
/// Caps the [`clock_floor`], so that a clock which is far ahead can use up only half of the tokens.
/// A correct clock reaches the cap after 142 years.
const CLOCK_RISE_MAX: u64 = 1 << 52;

/// The least value of the token counter after a first start or a cold start at `now_ms`, if the
/// token jump is on.
///
/// It rises faster than any cluster grants. So it is above the tokens of every cluster that started
/// earlier, unless a restore, a floor or a wrong clock has put that cluster ahead.
pub(crate) fn clock_floor(now_ms: u64) -> u64 {
    JUMP + now_ms.saturating_sub(EPOCH_MS).saturating_mul(JUMP_A_MS).min(CLOCK_RISE_MAX)
}

/// The setting that makes a leader raise the token counter before it grants.
///
/// Once the cluster's tokens have passed the floor, the floor has no effect, so the setting can
/// stay across restarts.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TokenFloor {
    /// If the cluster's last token is below this, the counter needs raising.
    least: u64,
    /// The value to which a counter below `least` is raised. With 0, the counter is left alone, and
    /// the node only reports that it is too low.
    raise_to: u64,
}

impl TokenFloor {
    /// A fixed floor: every new token is above `floor`.
    #[must_use]
    pub fn at(floor: u64) -> Self {
        let floor = floor.min(FLOOR_MAX);
        Self { least: floor, raise_to: floor }
    }

    /// The lowest acceptable last token, and whether the counter is raised to reach it.
    ///
    /// Initial members compare these values to check that their settings agree. `raise_to` itself
    /// is left out, because for an automatic floor it depends on when each node started.
    pub(crate) fn promise(self) -> (u64, bool) {
        (self.least, self.raise_to > 0)
    }

    /// An automatic floor, far above `seen`, the highest token that the storage has seen.
    ///
    /// The margin is needed because the earlier service may have issued tokens that have not
    /// reached the storage. It grows with the wall clock: if no token has reached the storage,
    /// `seen` is the same for both services, and only the later start gives this one the higher
    /// floor.
    #[must_use]
    pub fn above(seen: u64) -> Self {
        let now_ms = runtime::system_clock_ms();
        let rise = JUMP + now_ms.saturating_sub(EPOCH_MS).saturating_mul(RISE_PER_MS).min(RISE_MAX);
        let floor = seen.saturating_add(rise).max(clock_floor(now_ms));
        Self { least: seen.max(1), raise_to: floor.min(FLOOR_MAX) }
    }

    /// Adds `seen`, the highest token that the storage has seen, so that the node reports if the
    /// cluster's tokens are below it. The value to which the counter is raised stays the same.
    #[must_use]
    pub fn having_seen(self, seen: u64) -> Self {
        Self { least: self.least.max(seen), ..self }
    }

    /// The value to which the leader must still raise the token counter, or `None` if the floor is
    /// already met.
    pub(crate) fn pending(self, table: &LockTable) -> Option<u64> {
        (table.last_token().0 < self.least.min(self.raise_to)).then_some(self.raise_to)
    }
}

/// A running node's token floor, and any recent sign that the storage has seen higher tokens than
/// this cluster has issued.
#[derive(Debug)]
pub(crate) struct FloorWatch {
    floor: TokenFloor,
    unissued: Mutex<Option<(Token, Instant)>>,
}

impl FloorWatch {
    pub(crate) fn new(floor: TokenFloor) -> Self {
        Self { floor, unissued: Mutex::new(None) }
    }

    /// Records that a fence check named a token which this cluster has not issued.
    pub(crate) fn note_unissued(&self, token: Token) {
        *self.unissued.lock() = Some((token, runtime::now()));
    }

    /// The highest token that is known to exist outside this cluster, from the floor's settings or
    /// from a recent fence check.
    pub(crate) fn highest_outside(&self) -> u64 {
        let asked = self.unissued.lock().filter(|(_, at)| runtime::since(*at) < REMEMBERED);
        asked.map_or(0, |(token, _)| token.0).max(self.floor.least)
    }
}
