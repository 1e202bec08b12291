//! Reads an existing log without changing it (`Found`), and builds a new log (`Image`).
//!
//! The log is the Raft log, which is stored in a write-ahead log (WAL) as a sequence of *frames*,
//! each with a checksum. A frame holds *records*, such as an entry or a vote. The *note* in the
//! file's header holds the records that still matter from frames whose space was freed, so it is
//! applied first. The *incarnation* is a random id that is created with the log.

use super::contents::Contents;
use super::record::Record;
use crate::codec;
use crate::storage::wal::{Frame, Medium, Memory, Recovered, Replay, Stream, Wal};
use crate::types::{Entry, LeaderId, LogId, Vote};
use std::fs::File;
use std::io::{self, Write as _};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

/// The size at which a frame of a new log is closed, and also the spare space that the log starts
/// with.
const IMAGE_STEP: usize = 256 << 10;

/// An existing log that has been read and checked, but is not yet open for writing.
pub(crate) struct Found {
    pub(crate) contents: Contents,
    pub(crate) wal: Recovered,
}

impl Found {
    /// Reads and checks the whole log, so that a missing or damaged entry is found at the start of
    /// the node, and not when it is needed.
    pub(crate) fn read(medium: Arc<dyn Medium>) -> io::Result<Self> {
        let (replay, mut contents) = (Replay::begin(medium)?, Contents::default());
        contents.apply(0, replay.note())?;
        let wal = replay.run(|at, body| contents.apply(at, body))?;
        Ok(Self { contents, wal })
    }

    /// Reads a damaged log up to the first damage, and ignores the rest. The result cannot be
    /// written to.
    pub(crate) fn salvage(medium: Arc<dyn Medium>) -> io::Result<Self> {
        let (replay, mut contents) = (Replay::begin(medium)?, Contents::default());
        contents.apply(0, replay.note())?;
        let wal = replay.salvage(|at, body| contents.apply(at, body));
        Ok(Self { contents, wal })
    }

    /// Visits the entries from index `from` in order.
    pub(crate) fn walk(&self, mut from: u64, mut each: impl FnMut(Entry)) -> io::Result<()> {
        loop {
            let piece = read_piece(self.wal.stream(), &self.contents.piece(from, u64::MAX))?;
            let Some(last) = piece.last() else { return Ok(()) };
            from = last.log_id.index + 1;
            piece.into_iter().for_each(&mut each);
        }
    }
}

/// Reads and decodes the entries in the byte ranges `places`. Returns none if a purge has meanwhile
/// freed the space of the first.
pub(super) fn read_piece(stream: &Stream, places: &[Range<u64>]) -> io::Result<Vec<Entry>> {
    let Some((first, last)) = places.first().zip(places.last()) else { return Ok(Vec::new()) };
    let Some(bytes) = stream.read(first.start..last.end)? else { return Ok(Vec::new()) };
    let offset = |at: u64| (at - first.start) as usize;
    let entries = places.iter().map(|place| &bytes[offset(place.start)..offset(place.end)]);
    entries.map(|entry| codec::decode_entry(entry).map_err(io::Error::other)).collect()
}

/// A new log that is built in memory, and then saved as a whole.
pub(crate) struct Image {
    memory: Arc<Memory>,
    wal: Wal,
    frame: Frame,
}

impl Image {
    pub(crate) fn new(incarnation: u128) -> io::Result<Self> {
        let memory = Arc::new(Memory::default());
        let wal = Wal::create(memory.clone(), Vec::new())?;
        let mut image = Self { memory, wal, frame: Frame::new() };
        image.add(Record::Incarnation(incarnation))?;
        Ok(image)
    }

    /// The log of a restored node, whose snapshot ends with the entry `last`. It has no entries,
    /// counts as purged up to `last`, and has a vote for `node` in the term of `last`.
    pub(crate) fn after(incarnation: u128, node: u64, last: LogId) -> io::Result<Self> {
        let leader_id = LeaderId { term: last.leader_id.term, voted_for: node };
        let mut image = Self::new(incarnation)?;
        image.add(Record::Node(node))?;
        image.add(Record::Vote(Vote { leader_id, committed: false }))?;
        image.add(Record::Purge(last))?;
        Ok(image)
    }

    pub(crate) fn add(&mut self, record: Record<'_>) -> io::Result<()> {
        if self.frame.body().len() >= IMAGE_STEP {
            self.wal.append(&mut std::mem::replace(&mut self.frame, Frame::new()))?;
            // Syncing memory does nothing, but the WAL takes the next frame only after a sync.
            self.wal.sync()?;
        }
        record.write(self.frame.buffer());
        Ok(())
    }

    pub(crate) fn finish(mut self) -> io::Result<Arc<Memory>> {
        self.wal.append(&mut self.frame)?;
        self.wal.grow(IMAGE_STEP as u64)?;
        Ok(self.memory)
    }

    /// Writes the new log to a file at `path`, and syncs it.
    pub(crate) fn save(self, path: &Path) -> io::Result<()> {
        let mut file = File::create(path)?;
        file.write_all(&self.finish()?.0.lock())?;
        file.sync_all()
    }
}
