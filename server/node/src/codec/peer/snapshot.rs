//! Encodes the messages that transfer a snapshot to a peer.
//!
//! A `SnapshotRequest` announces the snapshot. The lock history that the receiver lacks follows in
//! *parcels*, and then the snapshot itself in *chunks*, one in each message.

use super::frame::{CHUNK, MESSAGE, PARCEL, SNAPSHOT, message, read_all, read_head};
use crate::codec::raft::{meta_in, meta_out, vote_in, vote_out};
use crate::codec::{DecodeError, Format, Parcel, Totals, check_command_version};
use crate::types::{SnapshotMeta, Vote};
use serde::{Deserialize, Serialize};

/// Announces a snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SnapshotRequest {
    pub(crate) vote: Vote,
    pub(crate) meta: SnapshotMeta,
    pub(crate) totals: Totals,
}

/// The head of a parcel's message. It has the fields of a `Parcel`, but with the length of each row
/// in place of the row. The rows follow the head, in the order of these lists.
#[derive(Serialize, Deserialize)]
struct SentParcel {
    dropped_ms: u64,
    before_ms: u64,
    last: bool,
    records: Vec<u32>,
    audits: Vec<(u64, u32)>,
    changes: Vec<(u64, u32)>,
}

pub(crate) fn encode_snapshot(ask: &SnapshotRequest) -> Vec<u8> {
    message(SNAPSHOT, &(vote_out(&ask.vote), meta_out(&ask.meta), ask.totals), &[])
}

pub(crate) fn encode_parcel(parcel: &Parcel) -> Vec<u8> {
    let mut rows = Vec::new();
    let mut add = |row: &[u8]| {
        rows.extend_from_slice(row);
        u32::try_from(row.len()).unwrap_or(u32::MAX)
    };
    let sent = SentParcel {
        dropped_ms: parcel.dropped_ms,
        before_ms: parcel.before_ms,
        last: parcel.last,
        records: parcel.records.iter().map(|row| add(row)).collect(),
        audits: parcel.audits.iter().map(|(number, row)| (*number, add(row))).collect(),
        changes: parcel.changes.iter().map(|(number, row)| (*number, add(row))).collect(),
    };
    message(PARCEL, &sent, &rows)
}

pub(crate) fn encode_chunk(chunk: &[u8]) -> Vec<u8> {
    message(CHUNK, &(), chunk)
}

/// Decodes the announcement of a snapshot. Fails if the snapshot needs a version of the commands
/// above `knows`, the highest that this node can apply.
pub(super) fn snapshot_in(bytes: &[u8], knows: u16) -> Result<SnapshotRequest, DecodeError> {
    const SNAPSHOT: Format = Format { what: "snapshot", version: MESSAGE.version };
    let (vote, meta, totals): (_, _, Totals) = read_all(bytes)?;
    check_command_version(SNAPSHOT, totals.command_version, knows)?;
    Ok(SnapshotRequest { vote: vote_in(vote), meta: meta_in(meta)?, totals })
}

pub(super) fn parcel_in(bytes: &[u8]) -> Result<Parcel, DecodeError> {
    let (head, mut rest): (SentParcel, _) = read_head(bytes)?;
    let mut parcel = Parcel {
        dropped_ms: head.dropped_ms,
        before_ms: head.before_ms,
        last: head.last,
        ..Parcel::default()
    };
    for length in head.records {
        parcel.records.push(rest.take(length)?.to_vec());
    }
    for (number, length) in head.audits {
        parcel.audits.push((number, rest.take(length)?.to_vec()));
    }
    for (number, length) in head.changes {
        parcel.changes.push((number, rest.take(length)?.to_vec()));
    }
    rest.end()?;
    Ok(parcel)
}
