//! The envelope of every message between peers.
//!
//! A message consists of a version byte, the CRC-32 of all that follows (little endian), one byte
//! for its kind, a *head* in postcard, and then raw bytes such as encoded log entries. The
//! constants in this file are the kinds.

use crate::codec::{DecodeError, Format, Reader, read_bare, write_bare};
use serde::{Deserialize, Serialize};

pub(in crate::codec) const MESSAGE: Format = Format { what: "message between peers", version: 1 };

pub(super) const APPEND: u8 = 1;
pub(super) const VOTE: u8 = 2;
pub(super) const PRE_VOTE: u8 = 3;
pub(super) const TRANSFER: u8 = 4;
pub(super) const SNAPSHOT: u8 = 5;
pub(super) const CHUNK: u8 = 6;
pub(super) const REPLY: u8 = 7;
pub(super) const HELLO: u8 = 8;
pub(super) const WELCOME: u8 = 9;
// The kinds 10 to 14 belong to forwarded requests, and are defined in `codec::session`.
pub(super) const SESSION: u8 = 15;
pub(super) const READ_INDEX: u8 = 16;
pub(super) const PARCEL: u8 = 17;
pub(in crate::codec) const STATUS: u8 = 18;
pub(super) const DIGESTS: u8 = 24;
pub(super) const REPORT: u8 = 25;

/// Builds a message of this `kind` from its `head` and the raw bytes `rest`.
pub(in crate::codec) fn message<T: Serialize>(kind: u8, head: &T, rest: &[u8]) -> Vec<u8> {
    let mut out = vec![MESSAGE.version, 0, 0, 0, 0, kind];
    out.reserve(64 + rest.len());
    write_bare(head, &mut out);
    out.extend_from_slice(rest);
    let crc = crc32fast::hash(&out[5..]);
    out[1..5].copy_from_slice(&crc.to_le_bytes());
    out
}

/// Checks the version and checksum. Returns the kind and the content.
pub(in crate::codec) fn open(bytes: &[u8]) -> Result<(u8, &[u8]), DecodeError> {
    let body = Reader::checksummed(MESSAGE, bytes)?.rest;
    let (kind, rest) = body.split_first().ok_or(DecodeError::Empty { what: MESSAGE.what })?;
    Ok((*kind, rest))
}

pub(in crate::codec) fn read_all<'a, T: Deserialize<'a>>(
    bytes: &'a [u8],
) -> Result<T, DecodeError> {
    read_bare(MESSAGE, bytes)
}

pub(super) fn open_kind(wanted: u8, bytes: &[u8]) -> Result<&[u8], DecodeError> {
    match open(bytes)? {
        (kind, rest) if kind == wanted => Ok(rest),
        _ => Err(DecodeError::Unused { what: MESSAGE.what }),
    }
}

/// Decodes a message's head, and returns it with a reader for the bytes that follow.
pub(in crate::codec) fn read_head<'a, T: Deserialize<'a>>(
    bytes: &'a [u8],
) -> Result<(T, Reader<'a>), DecodeError> {
    let mut reader = Reader::new(MESSAGE, bytes);
    Ok((reader.read()?, reader))
}
