//! The races of `fence test`, in which stale and current lock holders compete to write. They work
//! with any store that implements [`Session`].
//!
//! No real lock is involved: the test makes up rising tokens. A holder *seals* (records its token
//! in the store), reads a counter, and writes the counter plus one. Each race arranges these steps
//! of two or three holders in a way that breaks one kind of faulty fence. A race is repeated for
//! many *rounds*, which are spread over parallel *lanes*. A [`Lane`] is one resource with its own
//! connections.
//!
//! | file | holds |
//! | --- | --- |
//! | `store` | the trait that a store implements |
//! | `holder` | seal, read and write, with retries |
//! | `lane`, `widths` | one round of each race |
//! | `count` | the counters of a race |
//!
//! Invariants:
//!
//! - A resource's counter equals the number of its accepted writes, so any difference is a lost
//!   update.
//! - Only finished rounds are counted, so the counts of a cancelled race still add up.
//! - The order of the seals decides which write is stale, never a clock.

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
    /// Two holders seal at once. The older one then seals again, which must not lower the recorded
    /// token, and writes.
    Seals,
    /// Like `Paused`, with tokens at the limits of column types, from one digit to the largest
    /// token.
    Widths,
    /// A holder writes three times with its token.
    Equal,
    /// One token writes three times at once, through a fence that must accept each token only once.
    Once,
    /// Like `Updates`, but the holders read before they seal. That is unsafe, so this race must
    /// lose writes, which shows that the test can detect a loss.
    ReadFirst,
}

impl Race {
    /// All races, in running order. The order matters, because the diagnosis of a failed race uses
    /// the results of earlier races.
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

/// A control runs in stretches of this many rounds, and may stop early after each.
const CONTROL_ROUNDS: u64 = 10_000;
/// How many lost writes are enough for a control to stop early.
const ENOUGH: u64 = 100;

/// Runs a *control*, a deliberately unsafe race that must lose writes. It gets as many rounds as
/// the other races, so that their counts can be compared. After each [`CONTROL_ROUNDS`] rounds, it
/// stops if it has lost [`ENOUGH`] writes.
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

/// Runs rounds on one lane until all lanes together have `begun` the wanted number of `rounds`.
/// `stop` is the user's cancellation. A lane that fails sets `broken`, to stop the other lanes.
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
