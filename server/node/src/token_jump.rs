//! Whether tokens jump after a cold start. `leader::debts` makes the jump.

use crate::runtime;
use leasehold_core::{ClusterId, LockTable};

/// The key of the catalog under which an operator's choice is stored.
pub(crate) const KEY: &str = "tokens/jump";

/// A cluster that begins with the jump on has an id that ends in these bits, as a UUID holds its
/// version. The catalog could not say it: a cluster may grant before it can write to that.
const ID_MARK: u32 = 0x0000_0005;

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
            None => table.cluster().is_some_and(|id| id.0 as u32 == ID_MARK),
        };
        if is_on { Self::On } else { Self::Off }
    }

    /// The id of a new cluster that begins with this setting.
    pub(crate) fn new_cluster_id(self) -> ClusterId {
        let random = runtime::random();
        match self {
            Self::On => ClusterId(random << u32::BITS | u128::from(ID_MARK)),
            Self::Off if random as u32 == ID_MARK => ClusterId(!random),
            Self::Off => ClusterId(random),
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
