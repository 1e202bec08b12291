//! When a node's next segment is due.
//!
//! A node records its journal in *segments*, and seals (closes) and saves one at fixed intervals.
//! The *pace* is that interval, and each segment states the pace for the next. So a reader can date
//! a crash: a node that had lived longer would have saved the next segment. The pace also
//! marks the segments of a freeze, and those before the node's removal.
//!
//! The enum is stored with postcard, so do not reorder its variants.

use super::tier::MINUTE_MS;
use serde::{Deserialize, Serialize};

/// The length of a segment of a node that is in use. It divides a minute.
const BUSY_STEP_MS: u64 = 5_000;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Pace {
    /// Releases before 0.8.0 store no pace. They seal each minute.
    #[default]
    Unmarked,
    /// The node has had no request for a minute. It seals each minute.
    Idle,
    /// The node is in use, and seals every [`BUSY_STEP_MS`].
    Busy,
    /// As `Busy`, and the node is being removed from the cluster. Members accept no segment from a
    /// removed node, so a record that breaks off at this pace is not reported as a gap.
    Leaving,
    /// As `Busy`, and the process was frozen during this segment. That explains an outage which no
    /// crash or shutdown does.
    Frozen,
}

impl Pace {
    /// When the segment that begins at `from_ms` is sealed at the latest.
    pub(crate) fn due_ms(self, from_ms: u64) -> u64 {
        let step_ms = match self {
            Self::Unmarked | Self::Idle => MINUTE_MS,
            Self::Busy | Self::Leaving | Self::Frozen => BUSY_STEP_MS,
        };
        (from_ms - from_ms % step_ms).saturating_add(step_ms)
    }
}
