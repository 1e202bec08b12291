//! The files in a node's data directory.
//!
//! `log` stores the Raft log in a write-ahead log (`wal`), and `watermark` records separately how
//! far that log has been acknowledged. `state` holds the lock table and its snapshots, `history`
//! the ended grants, changes and audit records, and `journal_file` the dashboard's statistics.
//! `open` checks all but the journal at a start, and `replay` applies the log. `reserve` and
//! `backlog` keep the node working on a full disk. After any other failed write of the log, the
//! snapshots or the history, `fatal` stops the node.

pub(crate) mod backlog;
pub(crate) mod fatal;
pub(crate) mod history;
pub(crate) mod journal_file;
pub(crate) mod log;
pub(crate) mod open;
mod overlay;
pub(crate) mod replay;
pub(crate) mod reserve;
pub(crate) mod restored;
pub(crate) mod state;
#[cfg(test)]
pub(crate) mod testing;
mod wal;
pub(crate) mod watermark;
