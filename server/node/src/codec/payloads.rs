//! The values that snapshots, backups and history transfers carry.
//!
//! Where a type derives `Serialize`, the order of its fields is the encoded format.
//!
//! A snapshot is a stream of rows that is cut into *chunks*. The *history* consists of the records
//! of ended grants, the audit records, and the changes that watchers read. It is sent to a peer or
//! a backup in *parcels*.
//!
//! A *digest* is a hash of the lock table, and a *revision* is the sequence number of a change. A
//! *command version* numbers the set of commands that a release can apply.

use leasehold_core::ClusterId;
use serde::{Deserialize, Serialize};

/// The counts, the size and the digest of a whole snapshot. A reader compares them with what it has
/// read, to detect a missing or damaged part.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Totals {
    pub(crate) chunks: u32,
    pub(crate) rows: u64,
    pub(crate) bytes: u64,
    #[serde(with = "leasehold_core::stored::be_bytes")]
    pub(crate) digest: u128,
    /// The command version that a node must support to read the snapshot.
    pub(crate) command_version: u16,
}

/// How far a node's history is complete. The node sends this to a peer, which then sends only what
/// comes later.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct Reach {
    /// The end time in milliseconds and the token of the last ended grant that need not be sent.
    pub(crate) ended: (u64, u64),
    /// The revision of the newest change that the node has stored.
    pub(crate) revision: u64,
}

/// A part of a history, with rows in their stored form.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Parcel {
    /// Grants that ended between the previous parcel and this time may have been dropped. 0 if
    /// there is no gap.
    pub(crate) dropped_ms: u64,
    /// The sender's age limit: it hides the grants that ended before this time.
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
    /// The term of the last log entry that the backup includes. `index` is the index of that entry.
    pub(crate) term: u64,
    pub(crate) index: u64,
    pub(crate) taken_at_ms: u64,
    pub(crate) node: u64,
    pub(crate) version: String,
    /// The command version that a release must support to restore the backup.
    pub(crate) command_version: u16,
}

/// The last frame of a backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct BackupEnd {
    pub(crate) state: Totals,
    /// The number of frames that hold a piece of the history.
    pub(crate) pieces: u64,
    /// The number of ended grants, audit records and blocks of changes in those pieces.
    pub(crate) history_rows: u64,
    /// The CRC-32 of all bytes of the backup before this frame.
    pub(crate) sum: u32,
}

/// The state digests that a node remembers.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(crate) struct KnownDigests {
    /// The digest version. Digests of different versions are not comparable.
    pub(crate) version: u16,
    /// Pairs of a log index and the digest of the state at that index, lowest index first.
    pub(crate) known: Vec<(u64, u128)>,
}
