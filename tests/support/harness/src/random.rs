//! Repeatable randomness, so that the seed printed by a failing test reproduces it.

use crate::by_tier;

/// Any number would do. It is fixed so that an unchanged commit gets the same input in each run.
const CI_SEED: u64 = 1;

/// A seeded generator.
#[derive(Debug, Clone)]
pub struct Random(fastrand::Rng);

impl Random {
    /// Seeds a generator.
    pub fn new(seed: u64) -> Self {
        Self(fastrand::Rng::with_seed(seed))
    }

    /// Returns `LEASEHOLD_SEED`, and prints it for the failure report. The default is a fixed seed,
    /// or a new one in the full tier.
    #[allow(clippy::print_stderr)]
    pub fn seed_from_environment() -> u64 {
        let seed = match std::env::var("LEASEHOLD_SEED") {
            Ok(text) => {
                text.parse().unwrap_or_else(|_| panic!("LEASEHOLD_SEED={text} is not a number"))
            }
            Err(_) => by_tier(CI_SEED, fastrand::u32(..).into()),
        };
        eprintln!("reproduce with LEASEHOLD_SEED={seed}");
        seed
    }

    /// A number below `bound`, which must not be 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.0.u64(..bound)
    }

    /// One of `choices`, which must not be empty.
    pub fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.0.usize(..choices.len())].clone()
    }

    /// Each of `choices` in `percent` of 100 calls, and always at least one.
    pub fn some_of<T: Clone>(&mut self, choices: &[T], percent: u64) -> Vec<T> {
        let mut chosen = choices.to_vec();
        chosen.retain(|_| self.chance(percent));
        if chosen.is_empty() {
            chosen.push(self.pick(choices));
        }
        chosen
    }

    /// The items in a random order.
    pub fn shuffled<T>(&mut self, items: impl IntoIterator<Item = T>) -> Vec<T> {
        let mut items: Vec<T> = items.into_iter().collect();
        self.0.shuffle(&mut items);
        items
    }

    /// A generator of its own, whose use does not change what this one draws later.
    #[must_use]
    pub fn fork(&mut self) -> Self {
        Self(self.0.fork())
    }

    /// True in `percent` of 100 calls.
    pub fn chance(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }
}
