//! The watermark: version, checksum, then [`Marks`] padded with zeros.

use super::raft::{StoredLogId, StoredVote, log_id_in, log_id_out, vote_in, vote_out};
use super::{DecodeError, Format, Reader, write_bare};
use crate::log_end::{GrantPause, LogEnd, PossibleLoss};
use crate::types::Vote;
use leasehold_core::ClusterId;
use serde::{Deserialize, Serialize};

const MARKS: Format = Format { what: "watermark", version: 1 };
/// Part of one sector, and above the longest content.
pub(crate) const MARKS_BYTES: usize = 256;

/// How far a log has come. The order of fields is the encoded format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Marks {
    #[serde(with = "leasehold_core::stored::be_bytes")]
    pub(crate) incarnation: u128,
    pub(crate) node: u64,
    /// No entry of the log issues a higher token.
    pub(crate) token: u64,
    /// The longest TTL in the current period, and in the one before.
    pub(crate) ttl_ms: [u64; 2],
    /// Names the boot of the machine that wrote this; 0 if unknown.
    pub(crate) boot: u32,
    /// The log is not open for writing.
    pub(crate) closed: bool,
    /// The node stopped on a fault, so the kernel may cache pages that it will never write.
    pub(crate) failed: bool,
    #[serde(skip)]
    pub(crate) vote: Option<Vote>,
    #[serde(skip)]
    pub(crate) end: LogEnd,
    /// The id that the log has bootstrapped, which no other file has before the first snapshot. Earlier
    /// releases ignore it, and their padding reads as `None`.
    #[serde(skip)]
    pub(crate) cluster: Option<ClusterId>,
}

pub(super) type StoredLogEnd =
    (Option<StoredLogId>, Option<(Option<StoredLogId>, bool, GrantPause)>, GrantPause);

pub(super) fn log_end_out(end: LogEnd) -> StoredLogEnd {
    let possible_loss = end.possible_loss.map(|possible_loss| {
        (possible_loss.upto.map(log_id_out), possible_loss.has_vote, possible_loss.cost)
    });
    (end.last.map(log_id_out), possible_loss, end.owed)
}

pub(super) fn log_end_in((last, possible_loss, owed): StoredLogEnd) -> LogEnd {
    let possible_loss = possible_loss.map(|(upto, has_vote, cost)| PossibleLoss {
        upto: upto.map(log_id_in),
        has_vote,
        cost,
    });
    LogEnd { last: last.map(log_id_in), possible_loss, owed }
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
