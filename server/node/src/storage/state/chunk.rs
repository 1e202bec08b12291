//! Encodes the *rows* of a snapshot, which are the records of the lock table, as a byte stream. The
//! stream is cut into *chunks*, which are stored, sent and verified one by one.
//!
//! A row is stored as its length (four bytes, little-endian) and its postcard encoding. A chunk is
//! a version byte, the CRC-32 of its payload, and as that payload the next piece of the stream. A
//! row may span several chunks, so chunks have a bounded size even if a row is huge.

use crate::codec::{self, DecodeError, ROW};
use leasehold_core::row::Row;
use leasehold_core::{ImportError, LockTable};

/// The most bytes of payload in one chunk.
///
/// A chunk fits into one frame to a peer. With redb's header it also just fits into a page of 256
/// KiB; a slightly larger chunk would take a page of twice that size.
pub(super) const CHUNK_BYTES: usize = (256 << 10) - 64;
const HEAD_BYTES: usize = 5;
const LEN_BYTES: usize = 4;
/// The longest valid row. A greater length is treated as damage, so that a corrupt length cannot
/// make the reader buffer without limit.
const ROW_BYTES_MAX: usize = 64 << 20;

const WHAT: &str = "snapshot chunk";

/// An iterator that encodes the rows of a snapshot and cuts them into chunks.
pub(crate) struct Cutter<I> {
    rows: I,
    stream: Vec<u8>,
    pub(crate) count: u64,
    pub(crate) bytes: u64,
}

impl<I: Iterator<Item = Row>> Cutter<I> {
    pub(crate) fn new(rows: I) -> Self {
        Self { rows, stream: Vec::new(), count: 0, bytes: 0 }
    }

    fn fill(&mut self) {
        while self.stream.len() < CHUNK_BYTES {
            let Some(row) = self.rows.next() else { break };
            let at = self.stream.len();
            self.stream.extend_from_slice(&[0; LEN_BYTES]);
            codec::encode_row(&row, &mut self.stream);
            let len = u32::try_from(self.stream.len() - at - LEN_BYTES).unwrap_or(u32::MAX);
            self.stream[at..at + LEN_BYTES].copy_from_slice(&len.to_le_bytes());
            self.count += 1;
        }
    }
}

impl<I: Iterator<Item = Row>> Iterator for Cutter<I> {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        self.fill();
        let len = self.stream.len().min(CHUNK_BYTES);
        if len == 0 {
            return None;
        }
        self.bytes += len as u64;
        let chunk = seal(&self.stream[..len]);
        self.stream.drain(..len);
        Some(chunk)
    }
}

/// Makes a chunk of `piece`, by putting the version byte and the checksum in front of it.
pub(super) fn seal(piece: &[u8]) -> Vec<u8> {
    let mut chunk = Vec::with_capacity(HEAD_BYTES + piece.len());
    chunk.push(ROW.version);
    chunk.extend_from_slice(&crc32fast::hash(piece).to_le_bytes());
    chunk.extend_from_slice(piece);
    chunk
}

/// Verifies a chunk and returns its payload.
pub(super) fn open(chunk: &[u8]) -> Result<&[u8], DecodeError> {
    let rest = codec::versioned(ROW, chunk)?;
    let (crc, piece) = rest.split_first_chunk().ok_or(DecodeError::Checksum { what: WHAT })?;
    if crc32fast::hash(piece) != u32::from_le_bytes(*crc) {
        return Err(DecodeError::Checksum { what: WHAT });
    }
    Ok(piece)
}

/// Joins the chunks of a snapshot, and decodes the rows in them.
#[derive(Default)]
pub(crate) struct Joiner {
    stream: Vec<u8>,
    at: usize,
    pub(crate) count: u64,
    pub(crate) bytes: u64,
}

impl Joiner {
    pub(crate) fn add(&mut self, chunk: &[u8]) -> Result<(), DecodeError> {
        let piece = open(chunk)?;
        self.stream.drain(..self.at);
        self.at = 0;
        self.stream.extend_from_slice(piece);
        self.bytes += piece.len() as u64;
        Ok(())
    }

    /// Decodes the next row. `None` if the chunks added so far do not contain all of it.
    pub(crate) fn row(&mut self) -> Result<Option<Row>, DecodeError> {
        let rest = &self.stream[self.at..];
        let Some((len, rest)) = rest.split_first_chunk::<LEN_BYTES>() else { return Ok(None) };
        let len = usize::try_from(u32::from_le_bytes(*len)).unwrap_or(usize::MAX);
        if len > ROW_BYTES_MAX {
            return Err(DecodeError::Checksum { what: ROW.what });
        }
        let Some(row) = rest.get(..len) else { return Ok(None) };
        let row = codec::decode_row(row)?;
        self.at += LEN_BYTES + len;
        self.count += 1;
        Ok(Some(row))
    }

    /// Whether the stream ends on a row boundary.
    pub(crate) fn is_done(&self) -> bool {
        self.at == self.stream.len()
    }
}

/// Builds a lock table from the rows that `next` returns. A second thread calls `next`, so that
/// reading and importing overlap.
///
/// If `next` fails, its error is returned as the outer one. The import's own result is then
/// dropped, because it has seen only a part of the rows.
pub(crate) fn import_rows<E: Send>(
    mut next: impl FnMut() -> Result<Option<Row>, E> + Send,
) -> Result<Result<LockTable, ImportError>, E> {
    const ROWS_AT_ONCE: usize = 1_024;
    let (send, pieces) = std::sync::mpsc::sync_channel(8);
    let read = move || {
        let mut rows = std::iter::from_fn(|| next().transpose()).fuse();
        loop {
            let piece = rows.by_ref().take(ROWS_AT_ONCE).collect::<Result<Vec<_>, E>>()?;
            if piece.is_empty() || send.send(piece).is_err() {
                return Ok(());
            }
        }
    };
    std::thread::scope(|threads| {
        let reading = threads.spawn(read);
        let table = LockTable::import(pieces.into_iter().flatten());
        reading.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)).map(|()| table)
    })
}
