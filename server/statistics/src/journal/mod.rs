//! The journal: a week of figures by the minute, and of notable events, on every node.
//!
//! A node records into a *segment*. It seals the segment every 5 s, or every minute while it is idle,
//! and also when the leader changes and when it stops. Every member keeps a copy of every segment,
//! and adds it to a sum for its quarter of an hour and one for its two hours. So a reader needs only
//! its own node's file and the members' unsealed segments, and a crash loses seconds of one node.
//!
//! Nothing here passes through Raft, and no request waits for any of it. The module `keeper` runs it.
//!
//! | module | holds |
//! | --- | --- |
//! | `entry`, `row`, `coverage`, `pace`, `tier` | what is stored |
//! | `fold`, `counts` | how a flood is counted |
//! | `store`, `writer` | the file and its budget |
//! | `clock` | the time that the members share |
//! | `period`, `filter`, `list` | the answers to readers |

pub(crate) mod clock;
pub(crate) mod counts;
pub(crate) mod coverage;
#[cfg(test)]
mod coverage_tests;
pub(crate) mod entry;
pub(crate) mod filter;
pub(crate) mod fold;
pub(crate) mod list;
pub(crate) mod pace;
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
#[cfg(test)]
mod verdict_tests;
#[cfg(test)]
mod week_tests;
pub(crate) mod writer;

pub use filter::Filter;
pub use list::newest_entries;
pub use period::{Forgotten, Period};
