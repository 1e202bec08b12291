//! The options of `leasehold fence test`.
//!
//! The test lets stale and current lock holders compete to write a counter, in several scenarios
//! called *races*. The holders write through the installed fence, or through statements that the
//! user supplies. A holder first *seals* (records its token in the store), then reads the counter,
//! and then writes it.

use crate::isolation::Isolation;
use crate::races::Race;
use crate::report::Weight;
use crate::tally::judged;

/// What to test, and how.
#[derive(Debug, Clone)]
pub struct TestPlan {
    /// How many times each race is repeated.
    pub rounds: u64,
    /// How many resources are raced in parallel, unless `resources` names them. Each needs four
    /// connections.
    pub lanes: usize,
    /// The races to run. Empty means all.
    pub races: Vec<Race>,
    /// Which ways of using the fence to test (`--only`), such as `guard` or `trigger`. Empty means
    /// all.
    pub parts: Vec<String>,
    /// The isolation levels at which the races run. Only PostgreSQL uses this.
    pub isolations: Vec<Isolation>,
    /// The user's statements, which replace the built-in ones.
    pub own: Option<Own>,
    /// The resources to race on. If this is empty, the test picks names of its own.
    pub resources: Vec<String>,
    /// Whether the test may use the named `resources` even if they already have a value or a token.
    pub overwrite: bool,
    /// The lowest token that is used.
    pub token_from: u64,
}

/// The user's own SQL statements or Redis commands. They may contain the parameters `:resource`,
/// `:token` and `:value`.
#[derive(Debug, Clone, Default)]
pub struct Own {
    /// Creates a resource's counter with the value 0.
    pub setup: Vec<String>,
    /// Removes what `setup` has created.
    pub cleanup: Vec<String>,
    /// Records a new holder's token before that holder reads. If this is empty, holders do not
    /// seal.
    pub seal: Vec<String>,
    /// Returns the counter.
    pub read: Vec<String>,
    /// Sets the counter to `:value`, and should be refused if `:token` is stale.
    pub write: Vec<String>,
    /// Whether each statement commits by itself. Only PostgreSQL uses this.
    pub autocommit: bool,
    /// Whether the user's fence is meant to accept only one write for each token.
    pub once: bool,
    /// Further responses that mean that the fence has refused a token: SQLSTATEs, or Redis error
    /// codes and replies.
    pub refusals: Vec<String>,
}

impl TestPlan {
    /// The names of the resources to race on, each with the token just below `token_from`. Unless
    /// the user has named them, they are `PREFIX/1`, `PREFIX/2` and so on.
    pub(crate) fn raced(&self, prefix: &str) -> Vec<(String, u64)> {
        let names: Vec<String> = if self.resources.is_empty() {
            (1..=self.lanes.max(1)).map(|lane| format!("{prefix}/{lane}")).collect()
        } else {
            self.resources.clone()
        };
        names.into_iter().map(|name| (name, self.token_before())).collect()
    }

    /// The starting value of a resource's token counter, which is incremented before each use.
    pub(crate) fn token_before(&self) -> u64 {
        self.token_from.saturating_sub(1)
    }

    /// Whether the resources are the test's own, or the user allows overwriting them.
    pub(crate) fn may_overwrite(&self) -> bool {
        self.resources.is_empty() || self.overwrite
    }

    pub(crate) fn has_part(&self, name: &str) -> bool {
        self.parts.is_empty() || self.parts.iter().any(|part| part == name)
    }
}

impl Own {
    /// The races that these statements support. Without a seal, the races about sealing are left
    /// out.
    pub(crate) fn races(&self) -> Vec<(Race, Weight)> {
        let needs_seal = |race| matches!(race, Race::Seals | Race::ReadFirst);
        let mut races = judged(self.once);
        races.retain(|(race, _)| !self.seal.is_empty() || !needs_seal(*race));
        races
    }
}
