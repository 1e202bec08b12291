//! Encodes the three kinds of frame that a backup has besides the chunks of its snapshot: the
//! header, the pieces of the history, and the trailer. `backup::frame` adds each frame's length and
//! checksum.

use super::{DecodeError, Format, read, write};
use crate::codec::{BackupEnd, BackupHead, Parcel};
use serde::{Deserialize, Serialize};

const HEAD: Format = Format { what: "backup header", version: 1 };
const PIECE: Format = Format { what: "history frame of a backup", version: 1 };
const END: Format = Format { what: "backup trailer", version: 1 };

/// A piece of the history in a backup. The history consists of ended grants, audit records and
/// changes, and `Parcel` explains the fields. The rows stay encoded as they are in the history
/// file, each with its own version byte.
#[derive(Serialize, Deserialize)]
struct StoredPiece<'a> {
    dropped_ms: u64,
    before_ms: u64,
    last: bool,
    #[serde(borrow)]
    records: Vec<&'a [u8]>,
    #[serde(borrow)]
    audits: Vec<(u64, &'a [u8])>,
    #[serde(borrow)]
    changes: Vec<(u64, &'a [u8])>,
}

pub(crate) fn encode_backup_head(head: &BackupHead, out: &mut Vec<u8>) {
    write(HEAD, head, out);
}

pub(crate) fn decode_backup_head(bytes: &[u8]) -> Result<BackupHead, DecodeError> {
    read(HEAD, bytes)
}

pub(crate) fn encode_backup_piece(piece: &Parcel, out: &mut Vec<u8>) {
    fn numbered(rows: &[(u64, Vec<u8>)]) -> Vec<(u64, &[u8])> {
        rows.iter().map(|(number, row)| (*number, row.as_slice())).collect()
    }
    let stored = StoredPiece {
        dropped_ms: piece.dropped_ms,
        before_ms: piece.before_ms,
        last: piece.last,
        records: piece.records.iter().map(Vec::as_slice).collect(),
        audits: numbered(&piece.audits),
        changes: numbered(&piece.changes),
    };
    write(PIECE, &stored, out);
}

pub(crate) fn decode_backup_piece(bytes: &[u8]) -> Result<Parcel, DecodeError> {
    let numbered = |rows: Vec<(u64, &[u8])>| {
        rows.into_iter().map(|(number, row)| (number, row.to_vec())).collect()
    };
    let stored: StoredPiece<'_> = read(PIECE, bytes)?;
    Ok(Parcel {
        dropped_ms: stored.dropped_ms,
        before_ms: stored.before_ms,
        last: stored.last,
        records: stored.records.into_iter().map(<[u8]>::to_vec).collect(),
        audits: numbered(stored.audits),
        changes: numbered(stored.changes),
    })
}

pub(crate) fn encode_backup_end(end: &BackupEnd, out: &mut Vec<u8>) {
    write(END, end, out);
}

pub(crate) fn decode_backup_end(bytes: &[u8]) -> Result<BackupEnd, DecodeError> {
    read(END, bytes)
}
