//! Maps the positions of the write-ahead log to offsets in its file.
//!
//! A *position* is a byte count in the endless stream of the log's frames. The file is reused as a
//! *ring*: a list of *extents*, which are ranges of file offsets, in the order in which the stream
//! fills them.
//!
//! Freed space and new space are both added at the end of the ring, so the offset of a position
//! never changes.

use super::medium::Medium;
use parking_lot::RwLock;
use serde::{Deserialize, Serialize};
use std::io;
use std::ops::Range;
use std::sync::Arc;

/// The file offset at which the ring begins. The two copies of the header come before it.
pub(super) const RING_OFFSET: u64 = 16 << 10;
const STEP_MIN: u64 = 64 << 10;

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub(super) struct Ring {
    /// The position of the oldest frame.
    pub(super) start: u64,
    /// The ranges of file offsets that make up the ring, in the order in which the stream uses them
    /// from `start` on.
    extents: Vec<Range<u64>>,
}

impl Ring {
    fn size(&self) -> u64 {
        self.extents.iter().map(|extent| extent.end - extent.start).sum()
    }

    /// The position at which the ring's space ends. Nothing can be written from there on.
    pub(super) fn limit(&self) -> u64 {
        self.start + self.size()
    }

    pub(super) fn file_bytes(&self) -> u64 {
        RING_OFFSET + self.size()
    }

    /// The smallest growth: an eighth of the ring, rounded up to a multiple of `STEP_MIN`.
    ///
    /// Each growth adds up to two extents, and the header must list them all. Growing in proportion
    /// keeps their number small enough for the header, however large the file gets.
    fn step(&self) -> u64 {
        (self.size() / 8).max(1).next_multiple_of(STEP_MIN)
    }

    pub(super) fn grow(&mut self, bytes: u64) {
        let from = self.file_bytes();
        self.push(from..from + bytes.next_multiple_of(STEP_MIN).max(self.step()));
    }

    /// Frees the positions before `start`, by moving their space to the end of the ring.
    pub(super) fn free_before(&mut self, start: u64) {
        let old = std::mem::replace(self, Self { start, extents: Vec::new() });
        let extents = old.locate(start..old.limit()).chain(old.locate(old.start..start));
        extents.for_each(|extent| self.push(extent));
    }

    fn push(&mut self, extent: Range<u64>) {
        match self.extents.last_mut() {
            Some(last) if last.end == extent.start => last.end = extent.end,
            _ => self.extents.push(extent),
        }
    }

    /// The ranges of file offsets that hold the positions `wanted`, in the order of the stream.
    pub(super) fn locate(&self, wanted: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        let mut next = self.start;
        self.extents.iter().filter_map(move |extent| {
            let first = next;
            next += extent.end - extent.start;
            let offset = |at: u64| extent.start + (at.clamp(first, next) - first);
            Some(offset(wanted.start)..offset(wanted.end)).filter(|part| !part.is_empty())
        })
    }
}

/// Reads and writes the bytes of the log by their position. Readers share it with the writer.
pub(crate) struct Stream {
    pub(super) medium: Arc<dyn Medium>,
    /// A read holds this lock throughout, so that the writer cannot free and reuse the space that
    /// is being read.
    ring: RwLock<Ring>,
}

impl Stream {
    pub(super) fn new(medium: Arc<dyn Medium>, ring: Ring) -> Self {
        Self { medium, ring: RwLock::new(ring) }
    }

    pub(super) fn set_ring(&self, ring: Ring) {
        *self.ring.write() = ring;
    }

    /// The smallest number of bytes by which the file grows.
    pub(crate) fn step_bytes(&self) -> u64 {
        self.ring.read().step()
    }

    /// Reads the bytes at the positions `wanted`. Returns `None` if any of them has been freed, or
    /// lies beyond the ring.
    pub(crate) fn read(&self, wanted: Range<u64>) -> io::Result<Option<Vec<u8>>> {
        let ring = self.ring.read();
        if wanted.start < ring.start || wanted.end > ring.limit() {
            return Ok(None);
        }
        let mut bytes = vec![0; (wanted.end - wanted.start) as usize];
        let mut rest = bytes.as_mut_slice();
        for part in ring.locate(wanted) {
            let (now, later) = rest.split_at_mut((part.end - part.start) as usize);
            self.medium.load(part.start, now)?;
            rest = later;
        }
        Ok(Some(bytes))
    }

    pub(super) fn write(&self, at: u64, mut rest: &[u8]) -> io::Result<()> {
        for part in self.ring.read().locate(at..at + rest.len() as u64) {
            let (now, later) = rest.split_at((part.end - part.start) as usize);
            self.medium.store(part.start, now)?;
            rest = later;
        }
        if rest.is_empty() { Ok(()) } else { Err(io::ErrorKind::WriteZero.into()) }
    }
}
