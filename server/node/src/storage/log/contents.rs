//! What the durable frames add up to. The writer and a restart both apply them here.

use super::record::Record;
use crate::codec;
use crate::storage::wal::HEAD_BYTES;
use crate::types::{LogId, Vote};
use std::collections::VecDeque;
use std::io;
use std::ops::Range;

/// The limits of one read from the file.
pub(super) const PIECE_COUNT: usize = 1024;
const PIECE_BYTES: u64 = 1 << 20;

#[derive(Debug, Default)]
pub(crate) struct Contents {
    pub(crate) incarnation: u128,
    /// The node's id, once it has run.
    pub(crate) node: Option<u64>,
    pub(crate) vote: Option<Vote>,
    pub(super) was_member: bool,
    pub(super) committed: Option<LogId>,
    pub(crate) purged: Option<LogId>,
    /// Consecutive entries.
    entries: VecDeque<Place>,
    replay_from: u64,
}

/// The positions of an entry and of its frame.
#[derive(Debug)]
struct Place {
    id: LogId,
    needs: u16,
    frame: u64,
    bytes: Range<u64>,
}

impl Contents {
    /// Applies the body of the frame at position `frame`, or a checkpoint to empty contents.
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
        // An unpurged log may start at any index; openraft chooses it.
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

    /// The first frame that a log with this `end` still needs, and the records that replace all
    /// before its first entry.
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
            // Last, or it would hide the others.
            Some(Record::ReplayFrom(from)),
        ];
        let mut note = Vec::new();
        records.into_iter().flatten().for_each(|record| record.write(&mut note));
        (frame, note)
    }

    /// The highest version of commands in an entry.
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

    /// Whether exactly this entry is in the file, or was and is purged.
    pub(super) fn holds(&self, id: LogId) -> bool {
        self.purged.is_some_and(|purged| id.index <= purged.index)
            || self.entries.get(self.count_below(id.index)).is_some_and(|place| place.id == id)
    }

    /// The bytes that the log takes from entry `index` on.
    pub(super) fn bytes_from(&self, index: u64) -> u64 {
        let ends = self.entries.get(self.count_below(index)).zip(self.entries.back());
        ends.map_or(0, |(first, last)| last.bytes.end - first.bytes.start)
    }

    /// The positions of the first entries of `from..to`, as many as make one read.
    pub(super) fn piece(&self, from: u64, to: u64) -> Vec<Range<u64>> {
        let places = self.entries.range(self.count_below(from)..).take(PIECE_COUNT);
        let limit = places.clone().next().map_or(0, |first| first.bytes.start + PIECE_BYTES);
        let near = places.take_while(|place| place.id.index < to && place.bytes.start < limit);
        near.map(|place| place.bytes.clone()).collect()
    }
}
