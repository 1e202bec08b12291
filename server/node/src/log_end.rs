//! What a node knows about the end of its log. It is stored in the watermark, and told to peers.

use crate::types::LogId;
use leasehold_core::LockTable;
use leasehold_core::restore::FLOOR_MAX;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct LogEnd {
    /// The last synced entry.
    pub(crate) last: Option<LogId>,
    /// Present until a leader has refilled the log.
    pub(crate) possible_loss: Option<PossibleLoss>,
    /// As a leader, this node puts that grant pause in force before it serves.
    pub(crate) owed: GrantPause,
}

/// The node may have acknowledged entries that its log lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PossibleLoss {
    /// The last of them, if that is known.
    pub(crate) upto: Option<LogId>,
    /// The watermark was there, so no vote is lost with them.
    pub(crate) has_vote: bool,
    /// What makes going on safe if no member has them.
    pub(crate) cost: GrantPause,
}

impl PossibleLoss {
    /// Whether a log that ends in `last` has all that can have been committed among them.
    pub(crate) fn is_covered_by(&self, last: Option<LogId>) -> bool {
        self.upto.is_some() && last >= self.upto
    }
}

/// Bounds on what lost entries have granted. The order of fields is the encoded format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GrantPause {
    /// The highest token.
    pub(crate) floor: u64,
    /// The longest TTL.
    pub(crate) ttl_ms: u64,
}

impl GrantPause {
    pub(crate) fn max(self, other: Self) -> Self {
        Self { floor: self.floor.max(other.floor), ttl_ms: self.ttl_ms.max(other.ttl_ms) }
    }

    /// Tokens pass the floor only by this grant pause, so one that is paid needs no clearing.
    pub(crate) fn is_pending(self, table: &LockTable) -> bool {
        table.last_token().0 < self.floor.min(FLOOR_MAX)
    }
}
