//! The journal: a week of *figures* (counts and latency histograms) and of notable events, kept on
//! every node.
//!
//! Each node records what it sees into a *segment*. It *seals* the segment, which closes it for
//! good and begins the next, every 5 s. It also seals when the leader changes and when it stops.
//! Five minutes later, its segments of one minute are joined into one.
//!
//! Every member keeps a copy of every node's segments, and adds each one to a sum for its quarter
//! of an hour and to a sum for its two hours. So a reader needs only its own node's file and the
//! members' unsealed segments, and a crash loses only what one node has recorded since its last
//! saved segment.
//!
//! Nothing here passes through Raft, and no request for a lock waits for the journal. The module
//! `recorder` fills the segments, and `keeper` saves them and exchanges them with the members.
//!
//! | modules | subject |
//! | --- | --- |
//! | `entry`, `timeline` | the stored events of clients, and those of the cluster |
//! | `absence` | how a new leader finds the outage that it has ended |
//! | `row`, `migration` | the stored form of a segment or a sum, and the conversion of older ones |
//! | `coverage` | which times are on record |
//! | `tier` | the three resolutions in which time is stored |
//! | `fold`, `counts` | how a flood of events is reduced to examples and counts |
//! | `store`, `writer` | the file and its size limit |
//! | `clock` | the time that the members share |
//! | `period`, `filter`, `list` | the answers to readers |

pub(crate) mod absence;
#[cfg(test)]
mod absence_tests;
pub(crate) mod clock;
pub(crate) mod counts;
pub(crate) mod coverage;
#[cfg(test)]
mod coverage_tests;
pub(crate) mod entry;
pub(crate) mod filter;
pub(crate) mod fold;
pub(crate) mod list;
mod migration;
pub(crate) mod period;
pub(crate) mod row;
pub(crate) mod store;
#[cfg(test)]
mod story_tests;
#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
pub(crate) mod tier;
pub(crate) mod timeline;
#[cfg(test)]
mod verdict_tests;
#[cfg(test)]
mod week_tests;
pub(crate) mod writer;

pub use filter::Filter;
pub use list::newest_entries;
pub use period::{Forgotten, Period};
