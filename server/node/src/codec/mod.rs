//! Encodes and decodes what a node stores on disk or sends to its peers. Most values are a version
//! byte followed by postcard, a compact binary format for serde.
//!
//! postcard writes positions and no names, so fields keep their order and variants are only
//! appended. Our own types derive their format (see [`leasehold_core::stored`]). openraft's types
//! are first copied into structs of our own, so that an upgrade of openraft changes no byte. Fields
//! that a later release adds to a value are written after it, as its *tail*.
//!
//! | file | holds |
//! | --- | --- |
//! | `entry`, `command` | log entries |
//! | `row` | snapshot rows |
//! | `raft` | votes, log ids, memberships, the head of a snapshot |
//! | `history` | ended grants, audit records, changes |
//! | `watermark` | how far the log has come |
//! | `backup` | the parts of a backup |
//! | `peer`, `session`, `status` | peer messages, forwarded requests, node status |
//! | `payloads` | values that several formats carry |
//! | `testing` | samples, and the tests that pin the bytes |

mod backup;
mod command;
mod entry;
mod history;
mod payloads;
mod peer;
mod raft;
mod row;
mod session;
mod status;
#[cfg(test)]
mod testing;
mod watermark;

pub(crate) use backup::{
    decode_backup_end, decode_backup_head, decode_backup_piece, encode_backup_end,
    encode_backup_head, encode_backup_piece,
};
pub(crate) use command::command_bytes;
pub(crate) use entry::{Peeked, decode_entry, encode_entry, peek_entry};
pub(crate) use history::{
    decode_audit, decode_changes, decode_record, encode_audit, encode_changes, encode_record,
};
pub(crate) use payloads::{BackupEnd, BackupHead, KnownDigests, Parcel, Reach, Totals};
pub(crate) use peer::{
    AppendResponse, AppendTiming, Hello, MembershipView, NodeInfo, PeerRequest, Reply,
    SnapshotRequest, Standing, Unwelcome, Welcome, decode_hello, decode_peer_request, decode_reply,
    decode_welcome, encode_append, encode_chunk, encode_digests_request, encode_hello,
    encode_parcel, encode_read_index, encode_reply, encode_report_request, encode_session,
    encode_snapshot, encode_transfer, encode_vote_request, encode_welcome,
};
pub(crate) use raft::{
    SlotHead, decode_log_id, decode_slot, decode_vote, encode_log_id, encode_slot, encode_vote,
};
pub(crate) use row::{ROW, decode_row, encode_row};
pub(crate) use session::{
    SessionMessage, decode_session_message, encode_answer, encode_beat, encode_hang_up,
    encode_request,
};
pub(crate) use status::{
    Health, MoveAuthor, Notes, Reached, Report, StatusRequest, encode_status_request,
};
#[cfg(test)]
pub(crate) use testing::samples;
pub(crate) use watermark::{MARKS_BYTES, Marks, decode_marks, encode_marks};

use entry::decode_known_entry;
use serde::{Deserialize, Serialize};
use std::convert::Infallible;

/// A kind of stored value, and the version of it that this binary writes and reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Format {
    pub(crate) what: &'static str,
    pub(crate) version: u8,
}

/// Why bytes cannot be decoded.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DecodeError {
    #[error("corrupt {what}: it is empty")]
    Empty { what: &'static str },
    #[error("the {what} has format version {found}, but this binary reads version {reads}")]
    Version { what: &'static str, found: u8, reads: u8 },
    #[error(
        "the {what} needs command version {needs}, but this binary supports command versions only \
         up to {knows}"
    )]
    Commands { what: &'static str, needs: u16, knows: u16 },
    #[error("corrupt {what}: it ends too early or has values out of range")]
    Malformed {
        what: &'static str,
        #[source]
        cause: postcard::DeserializerError<postcard::UnexpectedEnd, Infallible>,
    },
    #[error("corrupt {what}: it has {bytes} bytes after its end")]
    Trailing { what: &'static str, bytes: usize },
    #[error("invalid {what}: its type is unknown")]
    Unused { what: &'static str },
    #[error("corrupt {what}: its checksum does not match")]
    Checksum { what: &'static str },
    #[error("invalid Raft membership: {0}")]
    Membership(String),
}

/// Appends the version byte and the value.
pub(crate) fn write<T: Serialize>(format: Format, value: &T, out: &mut Vec<u8>) {
    out.push(format.version);
    write_bare(value, out);
}

/// Appends the value alone, for places where one version byte stands before many values.
pub(crate) fn write_bare<T: Serialize>(value: &T, out: &mut Vec<u8>) {
    // postcard fails on a full buffer, a sequence of unknown length or a skipped variant. This
    // buffer grows, all lengths are known, and `write_command` handles the skipped variants.
    postcard::serialize_with_flavor(value, out).expect("a growing buffer takes every value");
}

/// Reads the output of [`write`] and refuses trailing bytes.
pub(crate) fn read<'a, T: Deserialize<'a>>(
    format: Format,
    bytes: &'a [u8],
) -> Result<T, DecodeError> {
    read_bare(format, versioned(format, bytes)?)
}

/// Checks and skips the version byte.
pub(crate) fn versioned(format: Format, bytes: &[u8]) -> Result<&[u8], DecodeError> {
    let what = format.what;
    let (found, rest) = bytes.split_first().ok_or(DecodeError::Empty { what })?;
    if *found != format.version {
        return Err(DecodeError::Version { what, found: *found, reads: format.version });
    }
    Ok(rest)
}

/// Refuses a value that `needs` a higher command version than this binary `knows`. A *command
/// version* numbers the set of commands that a release can apply.
fn check_command_version(format: Format, needs: u16, knows: u16) -> Result<(), DecodeError> {
    match needs > knows {
        true => Err(DecodeError::Commands { what: format.what, needs, knows }),
        false => Ok(()),
    }
}

/// Reads the output of [`write_bare`] and refuses trailing bytes.
pub(crate) fn read_bare<'a, T: Deserialize<'a>>(
    format: Format,
    bytes: &'a [u8],
) -> Result<T, DecodeError> {
    let mut reader = Reader::new(format, bytes);
    let value = reader.read()?;
    reader.end()?;
    Ok(value)
}

/// Appends fields that a later release added to a value. Nothing is written while they are unset,
/// so the value keeps the bytes that an older release reads.
fn write_tail<T: Serialize + Default + PartialEq>(tail: &T, out: &mut Vec<u8>) {
    if *tail != T::default() {
        write_bare(tail, out);
    }
}

/// Appends two tails: `first`, and `second`, which a still later release has added. If `second` is
/// set, `first` is written even if it has its default value, because a reader finds `second` only
/// by its position.
fn write_tails<A: Serialize + Default + PartialEq, B: Serialize>(
    first: &A,
    second: Option<B>,
    out: &mut Vec<u8>,
) {
    match second {
        Some(_) => write_bare(&(first, second), out),
        None => write_tail(first, out),
    }
}

/// Reads consecutive values of one format.
#[derive(Clone)]
struct Reader<'a> {
    format: Format,
    rest: &'a [u8],
}

impl<'a> Reader<'a> {
    fn new(format: Format, bytes: &'a [u8]) -> Self {
        Self { format, rest: bytes }
    }

    /// Checks and skips the version byte and the CRC-32 of all that follows.
    fn checksummed(format: Format, bytes: &'a [u8]) -> Result<Self, DecodeError> {
        match versioned(format, bytes)?.split_first_chunk() {
            Some((crc, body)) if crc32fast::hash(body) == u32::from_le_bytes(*crc) => {
                Ok(Self::new(format, body))
            }
            _ => Err(DecodeError::Checksum { what: format.what }),
        }
    }

    fn read<T: Deserialize<'a>>(&mut self) -> Result<T, DecodeError> {
        let (value, rest) = postcard::take_from_bytes(self.rest)
            .map_err(|cause| DecodeError::Malformed { what: self.format.what, cause })?;
        self.rest = rest;
        Ok(value)
    }

    /// Takes the next `length` bytes without decoding them.
    fn take(&mut self, length: u32) -> Result<&'a [u8], DecodeError> {
        self.rest
            .split_off(..length as usize)
            .ok_or(DecodeError::Checksum { what: self.format.what })
    }

    /// Reads the output of [`write_tail`], which must be all that is left.
    fn tail<T: Deserialize<'a> + Default>(self) -> Result<T, DecodeError> {
        if self.rest.is_empty() { Ok(T::default()) } else { read_bare(self.format, self.rest) }
    }

    /// Reads the output of [`write_tails`], which must be all that is left.
    fn tails<A: Deserialize<'a> + Default, B: Deserialize<'a>>(
        mut self,
    ) -> Result<(A, Option<B>), DecodeError> {
        Ok((self.read_or_default()?, self.tail()?))
    }

    /// Reads a tail after which further tails may follow. Returns the default if no bytes are left.
    fn read_or_default<T: Deserialize<'a> + Default>(&mut self) -> Result<T, DecodeError> {
        if self.rest.is_empty() { Ok(T::default()) } else { self.read() }
    }

    fn end(self) -> Result<(), DecodeError> {
        match self.rest.len() {
            0 => Ok(()),
            bytes => Err(DecodeError::Trailing { what: self.format.what, bytes }),
        }
    }
}
