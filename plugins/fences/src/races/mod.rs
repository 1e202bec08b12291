//! Stale and current holders race through a schema. Independent of the store.
//!
//! | file | holds |
//! | --- | --- |
//! | `store` | the trait that a store implements |
//! | `holder` | seal, read and write, with retries |
//! | `lane`, `widths` | one round of each race |
//! | `count`, `advice` | counters, and the findings from them |
//!
//! Invariants:
//!
//! - A resource's value counts its accepted writes, so a difference is a lost update.
//! - A cancelled race stops between rounds, so its counts add up.
//! - The order of seals decides which write is stale, never a clock.

pub(crate) mod count;
mod holder;
pub(crate) mod lane;
pub(crate) mod store;
pub(crate) mod widths;

use crate::error::Error;
use crate::stop::Stop;
use count::Count;
use futures_util::future::join_all;
use lane::Lane;
use std::sync::atomic::{AtomicU64, Ordering};
use store::Session;

/// The kinds of races.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Race {
    /// A paused holder writes after a newer one sealed.
    Paused,
    /// A holder is paused between two steps of its write, while a newer one takes its turn.
    Stopped,
    /// A stale write is already sent when the newer holder seals.
    OnTheWire,
    /// Three holders seal, read and write at once.
    Updates,
    /// Two seals at once, and the lower one once more.
    Seals,
    /// Tokens of every width, from one digit to the largest.
    Widths,
    /// A holder writes three times with its token.
    Equal,
    /// One token writes three times where it may once.
    Once,
    /// The wrong order, read before seal: shows that the race can lose something.
    ReadFirst,
}

impl Race {
    /// All races in running order. The advice for later ones depends on earlier ones.
    pub const ALL: [Self; 9] = [
        Self::Equal,
        Self::Once,
        Self::Paused,
        Self::Seals,
        Self::Widths,
        Self::Stopped,
        Self::OnTheWire,
        Self::Updates,
        Self::ReadFirst,
    ];

    /// Its name on the command line and in reports.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Paused => "paused-holder",
            Self::Stopped => "paused-in-write",
            Self::OnTheWire => "on-the-wire",
            Self::Updates => "updates",
            Self::Seals => "two-seals",
            Self::Widths => "token-widths",
            Self::Equal => "equal-token",
            Self::Once => "once",
            Self::ReadFirst => "read-before-seal",
        }
    }
}

/// Spreads `rounds` over the lanes. Returns the counts of finished rounds and the first error.
pub(crate) async fn run<S: Session>(
    lanes: &mut [Lane<S>],
    race: Race,
    rounds: u64,
    stop: &Stop,
) -> (Count, Result<(), Error>) {
    let begun = AtomicU64::new(0);
    let broken = Stop::default();
    let runs = lanes.iter_mut().map(|lane| run_lane(lane, race, rounds, &begun, [stop, &broken]));
    let mut total = Count::default();
    let mut outcome = Ok(());
    for (count, ended) in join_all(runs).await {
        total += count;
        outcome = outcome.and(ended);
    }
    (total, outcome)
}

/// Past this many rounds, a control stops once it has lost enough writes.
const CONTROL_ROUNDS: u64 = 10_000;
/// The lost writes that prove a race can expose a hole.
const ENOUGH: u64 = 100;

/// Runs a race that must lose writes. It gets as many rounds as the others, for comparison, up to
/// [`CONTROL_ROUNDS`].
pub(crate) async fn control<S: Session>(
    lanes: &mut [Lane<S>],
    race: Race,
    rounds: u64,
    stop: &Stop,
) -> (Count, Result<(), Error>) {
    let mut total = Count::default();
    let mut outcome = Ok(());
    while outcome.is_ok() && !stop.asked() && total.rounds < rounds {
        if total.rounds >= CONTROL_ROUNDS && total.through >= ENOUGH {
            break;
        }
        let next = CONTROL_ROUNDS.min(rounds - total.rounds);
        let (count, ended) = run(lanes, race, next, stop).await;
        total += count;
        outcome = ended;
    }
    (total, outcome)
}

async fn run_lane<S: Session>(
    lane: &mut Lane<S>,
    race: Race,
    rounds: u64,
    begun: &AtomicU64,
    [stop, broken]: [&Stop; 2],
) -> (Count, Result<(), Error>) {
    let mut total = Count::default();
    while !stop.asked() && !broken.asked() {
        let number = begun.fetch_add(1, Ordering::Relaxed);
        if number >= rounds {
            break;
        }
        let round = tokio::select! {
            round = lane.round(race, number) => round,
            // Abort the round if the store hangs.
            () = stop.given_up() => break,
        };
        match round {
            Ok(count) => total += count,
            Err(error) => {
                broken.ask(
                    error.code(),
                    "stopped because another parallel worker of the test failed",
                );
                return (total, Err(error));
            }
        }
    }
    (total, Ok(()))
}

#[cfg(test)]
mod tests;
