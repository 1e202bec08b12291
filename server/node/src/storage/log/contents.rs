//! The durable state of the log: its vote, its bounds, and where each entry is in the file.
//!
//! The writer applies each frame here after its sync, and a restart applies the stored frames with
//! the same code. So both arrive at the same state.
//!
//! The file is a sequence of *frames*, one for each write and sync, and a frame holds *records*
//! such as an entry or a vote. A *position* is a byte count in that sequence. To *purge* is to drop
//! the oldest entries, once a snapshot covers them. A *checkpoint* then frees their frames, and
//! stores in a *note* what else those frames said.

use super::record::Record;
use crate::codec;
use crate::storage::wal::HEAD_BYTES;
use crate::types::{LogId, Vote};
use std::collections::VecDeque;
use std::io;
use std::ops::Range;

/// The most entries in one read from the file. `PIECE_BYTES` limits the size of that read.
pub(super) const PIECE_COUNT: usize = 1024;
const PIECE_BYTES: u64 = 1 << 20;

#[derive(Debug, Default)]
pub(crate) struct Contents {
    /// A random id that is created with the file, by which peers notice a node that has lost it.
    pub(crate) incarnation: u128,
    /// The id of the node that owns the log. `None` until a node has started on it.
    pub(crate) node: Option<u64>,
    pub(crate) vote: Option<Vote>,
    pub(super) was_member: bool,
    pub(super) committed: Option<LogId>,
    pub(crate) purged: Option<LogId>,
    /// Where each entry is stored, in the order of the indexes and without gaps.
    entries: VecDeque<Place>,
    /// Records that end at or before this position are skipped, because the last checkpoint already
    /// includes their effect.
    replay_from: u64,
}

/// Where an entry is in the write-ahead log: the position of its frame, and the range of its own
/// bytes.
#[derive(Debug)]
struct Place {
    id: LogId,
    /// The command version (format of entries) that a release must know to read the entry.
    needs: u16,
    frame: u64,
    bytes: Range<u64>,
}

impl Contents {
    /// Applies the records in `body`, which is the body of the frame at position `frame`.
    ///
    /// At a start, the first call passes the note of the last checkpoint, with position 0.
    pub(super) fn apply(&mut self, frame: u64, mut body: &[u8]) -> io::Result<()> {
        let body_end = frame + (HEAD_BYTES + body.len()) as u64;
        while !body.is_empty() {
            let record = Record::take(&mut body)?;
            let end = body_end - body.len() as u64;
            match record {
                _ if end <= self.replay_from => {}
                Record::Entry(bytes) => self.append(bytes, frame, end)?,
                Record::Vote(vote) => self.vote = Some(vote),
                Record::Committed(id) => self.committed = Some(id),
                Record::Truncate(next) => self.entries.truncate(self.count_below(next)),
                Record::Purge(upto) => {
                    self.entries.drain(..self.count_below(upto.index + 1));
                    self.purged = self.purged.max(Some(upto));
                }
                Record::Member => self.was_member = true,
                Record::Node(id) => self.node = Some(id),
                Record::Incarnation(id) => self.incarnation = id,
                Record::ReplayFrom(at) => self.replay_from = at,
            }
        }
        Ok(())
    }

    fn append(&mut self, entry: &[u8], frame: u64, end: u64) -> io::Result<()> {
        // Each entry must follow the previous one. Only a log without entries and without a purge
        // accepts any index, because openraft chooses the first.
        let expected = self.last().map(|id| id.index + 1);
        let bad =
            |what| io::Error::other(format!("Raft log entry {} {what}", expected.unwrap_or(0)));
        let codec::Peeked { log_id: id, needs } =
            codec::peek_entry(entry).map_err(|cause| bad(format!("cannot be decoded: {cause}")))?;
        if expected.is_some_and(|index| index != id.index) {
            return Err(bad(format!("is missing: the WAL has entry {} in its place", id.index)));
        }
        self.entries.push_back(Place { id, needs, frame, bytes: end - entry.len() as u64..end });
        Ok(())
    }

    /// Computes a checkpoint, which lets the write-ahead log reuse the space of purged entries.
    ///
    /// Returns the position of the oldest frame that is still needed, and a note whose records
    /// restate what the earlier records said, such as the vote. A log without entries needs no
    /// frame before its `end`.
    pub(super) fn checkpoint(&self, end: u64) -> (u64, Vec<u8>) {
        let (frame, from) =
            self.entries.front().map_or((end, end), |it| (it.frame, it.bytes.start));
        let records = [
            Some(Record::Incarnation(self.incarnation)),
            self.node.map(Record::Node),
            self.was_member.then_some(Record::Member),
            self.vote.map(Record::Vote),
            self.committed.map(Record::Committed),
            self.purged.map(Record::Purge),
            // `ReplayFrom` must come last. Once `apply` has read it, it skips records at low
            // positions, which would include the rest of this note.
            Some(Record::ReplayFrom(from)),
        ];
        let mut note = Vec::new();
        records.into_iter().flatten().for_each(|record| record.write(&mut note));
        (frame, note)
    }

    /// The command version that a release must know to read all entries of the log.
    pub(crate) fn needs(&self) -> u16 {
        self.entries.iter().map(|place| place.needs).max().unwrap_or(0)
    }

    pub(super) fn first_index(&self) -> u64 {
        self.entries.front().map_or(0, |place| place.id.index)
    }

    pub(crate) fn last(&self) -> Option<LogId> {
        self.entries.back().map(|place| place.id).or(self.purged)
    }

    fn count_below(&self, index: u64) -> usize {
        index.saturating_sub(self.first_index()).min(self.entries.len() as u64) as usize
    }

    /// Whether the file has an entry with exactly this index and term, or the index has been
    /// purged.
    pub(super) fn holds(&self, id: LogId) -> bool {
        self.purged.is_some_and(|purged| id.index <= purged.index)
            || self.entries.get(self.count_below(id.index)).is_some_and(|place| place.id == id)
    }

    /// The bytes that the log takes from entry `index` on.
    pub(super) fn bytes_from(&self, index: u64) -> u64 {
        let ends = self.entries.get(self.count_below(index)).zip(self.entries.back());
        ends.map_or(0, |(first, last)| last.bytes.end - first.bytes.start)
    }

    /// The byte ranges of the first entries with indexes in `from..to`, as many as one read may
    /// fetch (`PIECE_COUNT`, `PIECE_BYTES`).
    pub(super) fn piece(&self, from: u64, to: u64) -> Vec<Range<u64>> {
        let places = self.entries.range(self.count_below(from)..).take(PIECE_COUNT);
        let limit = places.clone().next().map_or(0, |first| first.bytes.start + PIECE_BYTES);
        let near = places.take_while(|place| place.id.index < to && place.bytes.start < limit);
        near.map(|place| place.bytes.clone()).collect()
    }
}
