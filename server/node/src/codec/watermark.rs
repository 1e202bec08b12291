//! The format of the watermark file: a version byte, a checksum, and then [`Marks`] padded with
//! zeros.
//!
//! The watermark is a small file beside the Raft log that records how far the log has been
//! acknowledged. Its content is called the *marks*.

use super::raft::{StoredLogId, StoredVote, log_id_in, log_id_out, vote_in, vote_out};
use super::{DecodeError, Format, Reader, write_bare};
use crate::log_end::{GrantPause, LogEnd, PossibleLoss};
use crate::types::Vote;
use leasehold_core::ClusterId;
use serde::{Deserialize, Serialize};

const MARKS: Format = Format { what: "watermark", version: 1 };
/// The size of the encoded marks with their padding. It is larger than the longest content, and
/// small enough to lie within one disk sector.
pub(crate) const MARKS_BYTES: usize = 256;

/// The content of the watermark file: how far the log has been acknowledged, and bounds on what it
/// has granted.
///
/// A starting node compares this with its log to find out whether entries are lost. The order of
/// fields is the encoded format. [`encode_marks`] writes the fields with `serde(skip)` after the
/// others.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Marks {
    /// The random id of the data directory that this file belongs to.
    #[serde(with = "leasehold_core::stored::be_bytes")]
    pub(crate) incarnation: u128,
    pub(crate) node: u64,
    /// No entry of the log issues a higher token.
    pub(crate) token: u64,
    /// The longest TTL in the log during the current period of an hour, and during the period
    /// before. After a loss of entries, new grants wait until leases of this length would have run
    /// out.
    pub(crate) ttl_ms: [u64; 2],
    /// Identifies the boot of the machine during which this was written, or is 0 if that is
    /// unknown. If the machine has not rebooted since, even unsynced writes have survived, so the
    /// marks are exact.
    pub(crate) boot: u32,
    /// Whether the log was closed cleanly, so that it cannot have acknowledged more than these
    /// marks say.
    pub(crate) closed: bool,
    /// Whether the node stopped on a fault. After a failed sync, the kernel may cache pages that it
    /// will never write, so the next start must not take what it reads for durable.
    pub(crate) failed: bool,
    #[serde(skip)]
    pub(crate) vote: Option<Vote>,
    #[serde(skip)]
    pub(crate) end: LogEnd,
    /// The cluster id from the log's `Bootstrap` command. Until the first snapshot, this is the
    /// only copy outside the log. Earlier releases ignore the field, and the zero padding that they
    /// write in its place decodes as `None`.
    #[serde(skip)]
    pub(crate) cluster: Option<ClusterId>,
}

/// A `LogEnd` as it is encoded: the last synced entry, the possible loss, and the grant pause that
/// this node must commit before it serves as the leader.
///
/// A *grant pause* raises the tokens and delays new grants, so that lost grants do no harm. The
/// possible loss consists of the last entry that may be lost, whether the node still knows its
/// vote, and the pause that is needed (`cost`) if no member has the lost entries.
pub(super) type StoredLogEnd =
    (Option<StoredLogId>, Option<(Option<StoredLogId>, bool, GrantPause)>, GrantPause);

pub(super) fn log_end_out(end: LogEnd) -> StoredLogEnd {
    let possible_loss = end.possible_loss.map(|possible_loss| {
        (possible_loss.upto.map(log_id_out), possible_loss.has_vote, possible_loss.cost)
    });
    (end.last.map(log_id_out), possible_loss, end.required_pause)
}

pub(super) fn log_end_in((last, possible_loss, required_pause): StoredLogEnd) -> LogEnd {
    let possible_loss = possible_loss.map(|(upto, has_vote, cost)| PossibleLoss {
        upto: upto.map(log_id_in),
        has_vote,
        cost,
    });
    LogEnd { last: last.map(log_id_in), possible_loss, required_pause }
}

pub(crate) fn encode_marks(marks: &Marks) -> Vec<u8> {
    let mut out = Vec::with_capacity(MARKS_BYTES);
    out.extend_from_slice(&[MARKS.version, 0, 0, 0, 0]);
    write_bare(&(marks, marks.vote.as_ref().map(vote_out), log_end_out(marks.end)), &mut out);
    write_bare(&marks.cluster, &mut out);
    out.resize(MARKS_BYTES, 0);
    let crc = crc32fast::hash(&out[5..]);
    out[1..5].copy_from_slice(&crc.to_le_bytes());
    out
}

pub(crate) fn decode_marks(bytes: &[u8]) -> Result<Marks, DecodeError> {
    let (marks, vote, end, cluster): (Marks, Option<StoredVote>, _, _) =
        Reader::checksummed(MARKS, bytes)?.read()?;
    Ok(Marks { vote: vote.map(vote_in), end: log_end_in(end), cluster, ..marks })
}
