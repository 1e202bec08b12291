//! Encodes the entries of the Raft log, both for the log's file and for messages to peers.
//!
//! An entry consists of a version byte, the CRC-32 of all that follows (little endian), the highest
//! command version that its commands need (two bytes, little endian), and then its log id and
//! payload in postcard. The CRC is checked whenever the entry is decoded, so that a flipped bit is
//! never applied.
//!
//! A *command version* numbers the set of commands that a release can apply. It precedes the
//! commands, so that a node whose release is too old reports that, instead of misreading them.

use super::command::{read_command, write_command};
use super::raft::{StoredMembers, log_id_in, log_id_out, members_in, members_out};
use super::{DecodeError, Format, Reader, write_bare};
use crate::types::{Batch, Entry, LogId, Payload};
use leasehold_core::Command;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

pub(super) const ENTRY: Format = Format { what: "log entry", version: 1 };

const CRC_BYTES: usize = 4;

/// The part of an entry that every release can read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Peeked {
    pub(crate) log_id: LogId,
    /// The command version that a node must support to apply the entry.
    pub(crate) needs: u16,
}

/// The start of an entry's payload, which follows the log id. After `Batch` come `count` commands.
/// `proposer` is a random id of the process that proposed the batch, `seq` counts that process's
/// batches, and `at_ms` is its wall clock.
#[derive(Serialize, Deserialize)]
enum StoredPayload {
    Blank,
    Batch { proposer: u64, seq: u64, at_ms: u64, count: usize },
    Members(StoredMembers),
}

/// Appends the entry to `out`.
pub(crate) fn encode_entry(entry: &Entry, out: &mut Vec<u8>) {
    out.push(ENTRY.version);
    let crc_at = out.len();
    out.extend_from_slice(&[0; CRC_BYTES]);
    out.extend_from_slice(&needs(entry).to_le_bytes());
    write_bare(&log_id_out(entry.log_id), out);
    write_payload(&entry.payload, out);
    let crc = crc32fast::hash(&out[crc_at + CRC_BYTES..]);
    out[crc_at..crc_at + CRC_BYTES].copy_from_slice(&crc.to_le_bytes());
}

fn needs(entry: &Entry) -> u16 {
    let Payload::Normal(batch) = &entry.payload else { return Command::FIRST };
    batch.commands.iter().map(Command::version).fold(Command::FIRST, u16::max)
}

/// Decodes an entry whose command version was already checked.
pub(crate) fn decode_entry(bytes: &[u8]) -> Result<Entry, DecodeError> {
    decode_known_entry(bytes, u16::MAX)
}

/// Decodes an entry unless its command version exceeds `knows`.
pub(crate) fn decode_known_entry(bytes: &[u8], knows: u16) -> Result<Entry, DecodeError> {
    let (needs, mut reader) = open(bytes)?;
    super::check_command_version(ENTRY, needs, knows)?;
    let log_id = log_id_in(reader.read()?);
    let payload = read_payload(&mut reader)?;
    reader.end()?;
    Ok(Entry { log_id, payload })
}

/// Verifies the checksum without decoding the commands.
pub(crate) fn peek_entry(bytes: &[u8]) -> Result<Peeked, DecodeError> {
    let (needs, mut reader) = open(bytes)?;
    Ok(Peeked { log_id: log_id_in(reader.read()?), needs })
}

/// Checks the version and checksum. Returns the command version and the body.
fn open(bytes: &[u8]) -> Result<(u16, Reader<'_>), DecodeError> {
    let mut reader = Reader::checksummed(ENTRY, bytes)?;
    let needs = reader.take(2)?;
    Ok((u16::from_le_bytes([needs[0], needs[1]]), reader))
}

fn write_payload(payload: &Payload, out: &mut Vec<u8>) {
    match payload {
        Payload::Blank => write_bare(&StoredPayload::Blank, out),
        Payload::Normal(batch) => {
            let Batch { proposer, seq, at_ms, ref commands } = **batch;
            write_bare(&StoredPayload::Batch { proposer, seq, at_ms, count: commands.len() }, out);
            commands.iter().for_each(|command| write_command(command, out));
        }
        Payload::Membership(members) => {
            write_bare(&StoredPayload::Members(members_out(members)), out)
        }
    }
}

fn read_payload(reader: &mut Reader<'_>) -> Result<Payload, DecodeError> {
    Ok(match reader.read()? {
        StoredPayload::Blank => Payload::Blank,
        StoredPayload::Batch { proposer, seq, at_ms, count } => {
            let commands = (0..count).map(|_| read_command(reader)).collect::<Result<_, _>>()?;
            Payload::Normal(Arc::new(Batch { proposer, seq, at_ms, commands }))
        }
        StoredPayload::Members(members) => Payload::Membership(members_in(members)?),
    })
}
