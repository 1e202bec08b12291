//! The header at the start of the write-ahead log's file. It tells a restart where the log's
//! *frames*, the checksummed units of each write, are in the file.
//!
//! The header is stored twice, so that a power cut during a rewrite leaves one copy intact. Each
//! copy is itself a frame, whose body is [`Header`] in postcard. A *position* is a byte count in
//! the stream of frames, and the `Ring` maps positions to offsets in the file.

use super::frame::{self, Frame};
use super::medium::Medium;
use super::ring::{RING_OFFSET, Ring};
use serde::{Deserialize, Serialize};
use std::io;

/// Identifies a header, and takes the place of a frame's tag. Its last byte is the version of the
/// file's format.
const MAGIC: u64 = u64::from_le_bytes(*b"LHOLDWL\x01");
const COPY_BYTES: u64 = RING_OFFSET / 2;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Header {
    /// A random number that is mixed into the *tag*, the first 8 bytes of every frame, so that a
    /// client cannot send bytes that look like a tag.
    pub(super) salt: u64,
    /// All frames before this position are durable.
    pub(super) end: u64,
    pub(super) ring: Ring,
    /// The caller's summary of the frames that are gone. It is given at a *checkpoint*, which frees
    /// the oldest frames, and is handed back at a restart.
    pub(super) note: Vec<u8>,
}

impl Header {
    pub(super) fn new(note: Vec<u8>) -> Self {
        // A tag is `position ^ salt`, and positions are even. With an odd salt no tag is 0, so
        // zeroed space never looks like a frame.
        Self { salt: crate::runtime::random() as u64 | 1, end: 0, ring: Ring::default(), note }
    }

    /// Reads the first intact copy of the header. Also returns which copy that is, 0 or 1.
    pub(super) fn read(medium: &dyn Medium) -> io::Result<(Self, u64)> {
        let mut bytes = vec![0; RING_OFFSET.min(medium.size()?) as usize];
        medium.load(0, &mut bytes)?;
        let found = bytes.chunks(COPY_BYTES as usize).zip(0..).find_map(|(bytes, copy)| {
            Some((postcard::from_bytes(frame::body(bytes, 0, MAGIC)?).ok()?, copy))
        });
        found.ok_or_else(|| io::Error::other("both copies of the WAL header are damaged"))
    }

    /// Writes one of the two copies, without a sync.
    pub(super) fn write(&self, medium: &dyn Medium, copy: u64) -> io::Result<()> {
        let mut frame = Frame::new();
        postcard::serialize_with_flavor(self, frame.buffer()).map_err(io::Error::other)?;
        let bytes = frame.seal(0, MAGIC)?;
        if bytes.len() as u64 > COPY_BYTES {
            return Err(io::Error::other("the WAL header exceeds its size limit"));
        }
        medium.store(copy * COPY_BYTES, bytes)
    }
}
