//! What a node knows about the end of its log. The node stores this in its *watermark*, a small
//! file beside the log that records how far the log was acknowledged. It also reports this to its
//! peers.
//!
//! If log entries are lost, clients may still use the grants in them. A *grant pause* makes it safe
//! to go on: the leader skips past their tokens, and grants nothing until their leases have run
//! out.

use crate::types::LogId;
use leasehold_core::LockTable;
use leasehold_core::restore::FLOOR_MAX;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct LogEnd {
    /// The last synced entry.
    pub(crate) last: Option<LogId>,
    /// Set at a start that finds that the end of the log may be lost. It is cleared once a leader
    /// has resent the committed entries.
    pub(crate) possible_loss: Option<PossibleLoss>,
    /// The grant pause that this node must commit before it serves as the leader, because the
    /// voters may have lost committed entries (V4 in `cluster::vote_guard`). The default, with a
    /// floor of 0, requires nothing.
    pub(crate) required_pause: GrantPause,
}

/// Says that the node may have acknowledged entries which its log no longer has, for example after
/// a torn write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PossibleLoss {
    /// The last entry that may be lost. `None` if that is unknown, as after a power cut.
    pub(crate) upto: Option<LogId>,
    /// Whether the node still knows its latest vote and term. It does if the watermark file, which
    /// has a copy of the vote, has survived.
    pub(crate) has_vote: bool,
    /// The grant pause that makes it safe to continue if no member has the lost entries.
    pub(crate) cost: GrantPause,
}

impl PossibleLoss {
    /// Whether a log that ends at `last` has every lost entry that may have been committed. This is
    /// always false while the end of the loss is unknown.
    pub(crate) fn is_covered_by(&self, last: Option<LogId>) -> bool {
        self.upto.is_some() && last >= self.upto
    }
}

/// Upper bounds on what lost log entries may have granted.
///
/// A leader that commits the pause continues with tokens above `floor`, and grants nothing until
/// leases of `ttl_ms` would have ended. The order of fields is the encoded format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct GrantPause {
    /// No lost entry has issued a token above this.
    pub(crate) floor: u64,
    /// The longest TTL that a lost grant is assumed to have.
    pub(crate) ttl_ms: u64,
}

impl GrantPause {
    pub(crate) fn max(self, other: Self) -> Self {
        Self { floor: self.floor.max(other.floor), ttl_ms: self.ttl_ms.max(other.ttl_ms) }
    }

    /// Whether a leader must still commit this grant pause.
    ///
    /// Committing the pause raises the last token to `floor`, and no grant is made before that. So
    /// the last token tells whether the pause has been committed, and the stored pause never needs
    /// to be cleared.
    pub(crate) fn is_pending(self, table: &LockTable) -> bool {
        table.last_token().0 < self.floor.min(FLOOR_MAX)
    }
}
