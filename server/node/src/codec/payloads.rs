//! The values that snapshots, backups and history transfers are made of.

use leasehold_core::ClusterId;
use serde::{Deserialize, Serialize};

/// What the chunks of a snapshot amount to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Totals {
    pub(crate) chunks: u32,
    pub(crate) rows: u64,
    pub(crate) bytes: u64,
    #[serde(with = "leasehold_core::stored::be_bytes")]
    pub(crate) digest: u128,
    /// The version of commands that a node must know to understand it.
    pub(crate) level: u16,
}

/// How far a history goes without a hole.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Reach {
    /// Grants that ended up to here are not asked for: when the last one ended, in milliseconds,
    /// and its token.
    pub(crate) ended: (u64, u64),
    /// The newest change.
    pub(crate) revision: u64,
}

/// A part of a history, its rows as they are stored.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Parcel {
    /// Between this parcel and the one before, what ended up to this instant may be missing: it
    /// had been dropped. 0 if nothing is missing.
    pub(crate) dropped_ms: u64,
    /// What ended before this instant is forgotten where this comes from.
    pub(crate) before_ms: u64,
    /// Ended grants, in the order of when they ended and of their tokens.
    pub(crate) records: Vec<Vec<u8>>,
    /// Deeds of operators, by the number of the change.
    pub(crate) audits: Vec<(u64, Vec<u8>)>,
    /// Blocks of changes, by the number of the first.
    pub(crate) changes: Vec<(u64, Vec<u8>)>,
    /// Nothing comes after this one.
    pub(crate) last: bool,
}

/// What stands first in a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BackupHead {
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) revision: u64,
    pub(crate) last_token: u64,
    /// Of the newest log entry in it.
    pub(crate) term: u64,
    pub(crate) index: u64,
    pub(crate) taken_at_ms: u64,
    pub(crate) node: u64,
    pub(crate) version: String,
    /// The version of commands that a node must know to go on from it.
    pub(crate) level: u16,
}

/// What stands last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct BackupEnd {
    pub(crate) state: Totals,
    /// Pieces of the history.
    pub(crate) pieces: u64,
    /// Ended grants, deeds, and blocks of changes in them.
    pub(crate) history_rows: u64,
    /// CRC-32 of everything before.
    pub(crate) sum: u32,
}

/// What a node says of its digests.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct KnownDigests {
    /// How they were counted: others say nothing about those that were counted otherwise.
    pub(crate) version: u16,
    /// By entry, the newest last.
    pub(crate) known: Vec<(u64, u128)>,
}
