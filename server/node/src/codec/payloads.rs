//! The values that snapshots, backups and history transfers carry.
//!
//! Where a type derives `Serialize`, the order of its fields is the encoded format.

use leasehold_core::ClusterId;
use serde::{Deserialize, Serialize};

/// The totals over a snapshot's chunks.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Totals {
    pub(crate) chunks: u32,
    pub(crate) rows: u64,
    pub(crate) bytes: u64,
    #[serde(with = "leasehold_core::stored::be_bytes")]
    pub(crate) digest: u128,
    /// The command version required to read it.
    pub(crate) command_version: u16,
}

/// The point up to which a history is complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Reach {
    /// The end time in milliseconds and the token of the last ended grant that need not be sent.
    pub(crate) ended: (u64, u64),
    /// The newest change.
    pub(crate) revision: u64,
}

/// A part of a history, with rows in their stored form.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Parcel {
    /// Grants that ended between the previous parcel and this time may have been dropped. 0 if
    /// there is no gap.
    pub(crate) dropped_ms: u64,
    /// The sender's retention cut-off.
    pub(crate) before_ms: u64,
    /// Ended grants, by end time and token.
    pub(crate) records: Vec<Vec<u8>>,
    /// Audit records, by revision.
    pub(crate) audits: Vec<(u64, Vec<u8>)>,
    /// Blocks of changes, by their first revision.
    pub(crate) changes: Vec<(u64, Vec<u8>)>,
    /// Whether this is the final parcel.
    pub(crate) last: bool,
}

/// The first frame of a backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct BackupHead {
    pub(crate) cluster: Option<ClusterId>,
    pub(crate) revision: u64,
    pub(crate) last_token: u64,
    /// The term of its newest log entry.
    pub(crate) term: u64,
    pub(crate) index: u64,
    pub(crate) taken_at_ms: u64,
    pub(crate) node: u64,
    pub(crate) version: String,
    /// The command version required to restore it.
    pub(crate) command_version: u16,
}

/// The last frame of a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct BackupEnd {
    pub(crate) state: Totals,
    /// Pieces of the history.
    pub(crate) pieces: u64,
    /// Ended grants, audit records and blocks of changes in those pieces.
    pub(crate) history_rows: u64,
    /// CRC-32 of everything before.
    pub(crate) sum: u32,
}

/// The state digests that a node remembers.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct KnownDigests {
    /// The digest version. Digests of different versions are not comparable.
    pub(crate) version: u16,
    /// By log index, ascending.
    pub(crate) known: Vec<(u64, u128)>,
}
