//! When a node's next segment is due. Each segment says so, and that is how a reader dates a crash:
//! a node that had lived longer would have saved that next segment.
//!
//! The order of the variants is the format.

use super::tier::MINUTE_MS;
use serde::{Deserialize, Serialize};

/// The length of a segment of a node that is in use. It divides a minute.
const BUSY_STEP_MS: u64 = 5_000;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Pace {
    /// Releases before 0.8.0 store no pace. They seal each minute.
    #[default]
    Unmarked,
    /// The node has had no request for a minute.
    Idle,
    Busy,
    /// As `Busy`, and the node is being removed. Members take no segment from a removed node, so a
    /// record that breaks off here is complete.
    Leaving,
}

impl Pace {
    /// When the segment that begins at `from_ms` is sealed at the latest.
    pub(crate) fn due_ms(self, from_ms: u64) -> u64 {
        let step_ms = match self {
            Self::Unmarked | Self::Idle => MINUTE_MS,
            Self::Busy | Self::Leaving => BUSY_STEP_MS,
        };
        (from_ms - from_ms % step_ms).saturating_add(step_ms)
    }
}
