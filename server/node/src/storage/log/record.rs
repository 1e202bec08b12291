//! The records in which the Raft log is stored. Each write of the log's file is one *frame*, which
//! holds a sequence of records, and a restart replays them in order.
//!
//! A record consists of its kind (u8), the length of its value (u32, little-endian), and the value.

use crate::codec;
use crate::types::{Entry, LogId, Vote};
use std::io;

const ENTRY: u8 = 1;
const VOTE: u8 = 2;
const COMMITTED: u8 = 3;
const TRUNCATE: u8 = 4;
const PURGE: u8 = 5;
const MEMBER: u8 = 6;
const NODE: u8 = 7;
const INCARNATION: u8 = 8;
const REPLAY_FROM: u8 = 9;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Record<'a> {
    /// An encoded entry.
    Entry(&'a [u8]),
    Vote(Vote),
    Committed(LogId),
    /// Removes the entries from this index on.
    Truncate(u64),
    /// Removes the entries up to this one.
    Purge(LogId),
    /// Says that the node has seen itself in the cluster's membership.
    Member,
    /// The id under which the node votes.
    Node(u64),
    /// A random id that is created with the file. If a node loses this file, and with it its vote,
    /// it gets a new incarnation, so peers can tell that it is no longer the same member.
    Incarnation(u128),
    /// Appears only in a *checkpoint*, the summary that replaces old frames when their space is
    /// freed. A replay skips all records that end at or before this position, because the
    /// checkpoint includes their effect.
    ReplayFrom(u64),
}

impl<'a> Record<'a> {
    pub(super) fn write(self, out: &mut Vec<u8>) {
        let (kind, value): (u8, &[u8]) = match self {
            Self::Entry(bytes) => (ENTRY, bytes),
            Self::Vote(vote) => (VOTE, &codec::encode_vote(&vote)),
            Self::Committed(id) => (COMMITTED, &codec::encode_log_id(id)),
            Self::Truncate(next) => (TRUNCATE, &next.to_le_bytes()),
            Self::Purge(id) => (PURGE, &codec::encode_log_id(id)),
            Self::Member => (MEMBER, &[]),
            Self::Node(id) => (NODE, &id.to_le_bytes()),
            Self::Incarnation(id) => (INCARNATION, &id.to_le_bytes()),
            Self::ReplayFrom(at) => (REPLAY_FROM, &at.to_le_bytes()),
        };
        write_with(kind, out, |out| out.extend_from_slice(value));
    }

    /// Takes the first record off `bytes`.
    pub(super) fn take(bytes: &mut &'a [u8]) -> io::Result<Self> {
        Self::parse(bytes).ok_or_else(|| {
            io::Error::other(
                "a record in the Raft log (WAL) cannot be decoded: its type, length or content is \
             invalid",
            )
        })
    }

    fn parse(bytes: &mut &'a [u8]) -> Option<Self> {
        let (&[kind, length @ ..], rest) = bytes.split_first_chunk::<5>()?;
        let (value, rest) = rest.split_at_checked(u32::from_le_bytes(length) as usize)?;
        *bytes = rest;
        let number = || value.try_into().ok().map(u64::from_le_bytes);
        Some(match kind {
            ENTRY => Self::Entry(value),
            VOTE => Self::Vote(codec::decode_vote(value).ok()?),
            COMMITTED => Self::Committed(codec::decode_log_id(value).ok()?),
            TRUNCATE => Self::Truncate(number()?),
            PURGE => Self::Purge(codec::decode_log_id(value).ok()?),
            MEMBER => Self::Member,
            NODE => Self::Node(number()?),
            INCARNATION => Self::Incarnation(u128::from_le_bytes(value.try_into().ok()?)),
            REPLAY_FROM => Self::ReplayFrom(number()?),
            _ => return None,
        })
    }
}

/// Appends an entry's record to `out`, encoding it there without a copy. Returns the size of the
/// encoded entry.
pub(super) fn write_entry(entry: &Entry, out: &mut Vec<u8>) -> usize {
    write_with(ENTRY, out, |out| codec::encode_entry(entry, out))
}

fn write_with(kind: u8, out: &mut Vec<u8>, value: impl FnOnce(&mut Vec<u8>)) -> usize {
    out.extend_from_slice(&[kind, 0, 0, 0, 0]);
    let start = out.len();
    value(out);
    let length = out.len() - start;
    out[start - 4..start].copy_from_slice(&(length as u32).to_le_bytes());
    length
}
