//! Whether tokens jump after a cold start. `leader::debts` makes the jump.

use crate::cluster_id::{Lineage, has_jump_mark, with_jump_mark};
use leasehold_core::{ClusterId, LockTable};

/// The key of the catalog under which an operator's choice is stored.
pub(crate) const KEY: &str = "tokens/jump";

/// Whether the first leader after a cold start raises the tokens by the age of the state.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TokenJump {
    /// Nodes that return from old copies of their data issue no token again.
    On,
    /// Tokens stay small.
    Off,
}

impl TokenJump {
    /// The operator's choice, or else what the cluster began with.
    pub(crate) fn of(table: &LockTable) -> Self {
        let is_on = match table.catalog().get(KEY) {
            Some(chosen) => **chosen == *Self::On.as_str().as_bytes(),
            None => table.cluster().is_some_and(has_jump_mark),
        };
        if is_on { Self::On } else { Self::Off }
    }

    /// The id of a new cluster that begins with this setting.
    pub(crate) fn new_cluster_id(self, lineage: Lineage) -> ClusterId {
        match self {
            Self::On => with_jump_mark(lineage.draw_id()),
            Self::Off => lineage.draw_id(),
        }
    }

    /// Its name in the settings, the catalog and the audit.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::On => "on",
            Self::Off => "off",
        }
    }
}
