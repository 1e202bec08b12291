//! The newest entries in memory, and the bounds of the log.
//!
//! This is the log as openraft sees it. It already includes the operations that are still queued
//! for the writer, so it is ahead of the file.

use super::contents::Contents;
use crate::types::{Batch, Entry, LogId, Payload};
use leasehold_core::Command;
use leasehold_core::command::Acquire;
use std::collections::VecDeque;
use std::io;

/// What an `Arc<str>` takes besides its text: the pointer, the counts and the allocator's rounding.
const SHARED_TEXT_BYTES: usize = 40;

pub(super) struct Tail {
    /// How often a leader has truncated the log, or has sent a snapshot that is newer than the
    /// log's last entry. Either may remove entries that this node has acknowledged, which
    /// `cluster::witness` must notice.
    pub(super) rewrites: u64,
    /// The newest entries, without gaps and ending with `last`.
    slots: VecDeque<Slot>,
    /// The memory that the durable entries in `slots` take. Above `bytes_max`, the oldest are
    /// evicted.
    bytes: usize,
    bytes_max: usize,
    /// The index of the first entry while nothing has been purged. It need not be 0.
    origin: u64,
    last: Option<LogId>,
    purged: Option<LogId>,
}

struct Slot {
    entry: Entry,
    /// The entry's size in memory, set once the entry is synced. While this is `None`, the file may
    /// lack the entry, so it must not be evicted (invariant L4 in the parent module).
    durable: Option<usize>,
}

/// Where the entries of a range are.
pub(super) enum Plan {
    /// The whole range is in memory, and these are its entries. A count limit may have shortened
    /// the list.
    Memory(Vec<Entry>),
    /// The entries `start..end` must be read from the file. `then` has the entries from memory that
    /// follow them.
    File { start: u64, end: u64, then: Vec<Entry> },
}

impl Tail {
    pub(super) fn new(found: &Contents, bytes_max: usize) -> Self {
        let (origin, last, purged) = (found.first_index(), found.last(), found.purged);
        Self { slots: VecDeque::new(), bytes: 0, bytes_max, origin, last, purged, rewrites: 0 }
    }

    pub(super) fn last(&self) -> Option<LogId> {
        self.last
    }

    pub(super) fn purged(&self) -> Option<LogId> {
        self.purged
    }

    pub(super) fn next_index(&self) -> u64 {
        self.last.map_or(0, |id| id.index + 1)
    }

    /// The first index that can be read.
    pub(super) fn first_index(&self) -> u64 {
        self.purged.map_or(self.origin, |id| id.index + 1)
    }

    fn first_in_memory(&self) -> u64 {
        self.slots.front().map_or_else(|| self.next_index(), |slot| slot.entry.log_id.index)
    }

    pub(super) fn append(&mut self, entries: &[Entry]) -> io::Result<()> {
        for entry in entries {
            if self.last.is_some_and(|last| last.index + 1 != entry.log_id.index) {
                let at = entry.log_id.index;
                return Err(io::Error::other(format!(
                    "cannot append a log entry at index {at}: the next index of the Raft log is {}",
                    self.next_index()
                )));
            }
            if self.last.is_none() {
                self.origin = entry.log_id.index;
            }
            self.last = Some(entry.log_id);
            self.slots.push_back(Slot { entry: entry.clone(), durable: None });
        }
        Ok(())
    }

    pub(super) fn truncate_after(&mut self, keep: Option<LogId>) {
        let next = keep.map_or(0, |id| id.index + 1);
        if next >= self.next_index() {
            return;
        }
        while self.slots.back().is_some_and(|slot| slot.entry.log_id.index >= next) {
            let slot = self.slots.pop_back();
            self.forget(slot);
        }
        self.last = keep.max(self.purged);
        self.rewrites += 1;
    }

    pub(super) fn purge(&mut self, upto: LogId) {
        while self.slots.front().is_some_and(|slot| slot.entry.log_id.index <= upto.index) {
            let slot = self.slots.pop_front();
            self.forget(slot);
        }
        // `upto` is newer than the last entry: a leader's snapshot replaces this log's end, and may
        // lack entries that were in it.
        if self.last.is_some() && self.last < Some(upto) {
            self.rewrites += 1;
        }
        self.purged = self.purged.max(Some(upto));
        if self.next_index() <= upto.index + 1 {
            self.last = self.purged;
        }
    }

    /// Marks the `written` entries as durable, and then evicts the oldest durable entries until the
    /// tail fits `bytes_max`.
    ///
    /// An entry that a truncation has replaced during the write has another id, so its replacement
    /// is not marked.
    pub(super) fn mark_durable(&mut self, written: &[(LogId, usize)]) {
        for (id, encoded) in written {
            let Some(at) = id.index.checked_sub(self.first_in_memory()) else { continue };
            let slot = usize::try_from(at).ok().and_then(|at| self.slots.get_mut(at));
            if let Some(slot) = slot.filter(|slot| slot.entry.log_id == *id) {
                let bytes = held_bytes(&slot.entry, *encoded);
                self.bytes += bytes - slot.durable.unwrap_or(0);
                slot.durable = Some(bytes);
            }
        }
        while self.bytes > self.bytes_max && self.slots.front().is_some_and(|s| s.durable.is_some())
        {
            let slot = self.slots.pop_front();
            self.forget(slot);
        }
    }

    fn forget(&mut self, slot: Option<Slot>) {
        self.bytes -= slot.and_then(|slot| slot.durable).unwrap_or(0);
    }

    /// Tells which entries of `start..end` are in memory, and which only in the file. Indexes
    /// outside the log are left out.
    pub(super) fn plan(&self, start: u64, end: u64, count_max: usize) -> Plan {
        let start = start.max(self.first_index());
        let end = end.min(self.next_index());
        let memory = self.first_in_memory();
        if start >= end {
            return Plan::Memory(Vec::new());
        }
        if start >= memory {
            return Plan::Memory(self.copy(start, end, count_max));
        }
        let file_end = end.min(memory);
        let then = if count_max == usize::MAX { self.copy(memory, end, count_max) } else { vec![] };
        Plan::File { start, end: file_end, then }
    }

    fn copy(&self, start: u64, end: u64, count_max: usize) -> Vec<Entry> {
        let skip = usize::try_from(start - self.first_in_memory()).unwrap_or(usize::MAX);
        let count = usize::try_from(end.saturating_sub(start)).unwrap_or(usize::MAX);
        let slots = self.slots.iter().skip(skip).take(count.min(count_max));
        slots.map(|slot| slot.entry.clone()).collect()
    }
}

/// Estimates the memory that a decoded entry takes. The `encoded` size serves as the estimate for
/// its strings and lists.
fn held_bytes(entry: &Entry, encoded: usize) -> usize {
    let Payload::Normal(batch) = &entry.payload else { return size_of::<Slot>() + encoded };
    let commands = batch.commands.capacity() * size_of::<Command>();
    let boxed: usize = batch.commands.iter().map(boxed_bytes).sum();
    size_of::<Slot>() + size_of::<Batch>() + commands + boxed + encoded
}

/// Estimates the heap overhead of an acquire or of opening a lease, without the bytes of the
/// strings. Other commands count as 0.
fn boxed_bytes(command: &Command) -> usize {
    let (own, metadata) = match command {
        Command::Acquire(acquire) => (size_of::<Acquire>(), &acquire.metadata),
        Command::OpenLease(open) => (0, &open.metadata),
        _ => return 0,
    };
    let texts = metadata.as_ref().map_or(0, |pairs| 2 * pairs.len());
    own + texts * SHARED_TEXT_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::testing::entries;

    #[test]
    fn the_decoded_entries_fit_the_bound_and_the_newest_stay() {
        let bytes_max = 1 << 20;
        let mut tail = Tail::new(&Contents::default(), bytes_max);
        for entry in entries(1..10_001) {
            let mut encoded = Vec::new();
            crate::codec::encode_entry(&entry, &mut encoded);
            let written = (entry.log_id, encoded.len());
            tail.append(&[entry]).expect("the next index");
            tail.mark_durable(&[written]);
        }
        let each_at_least = size_of::<Slot>() + size_of::<Command>() + size_of::<Acquire>();
        assert!(tail.slots.len() * each_at_least <= bytes_max, "{}", tail.slots.len());
        assert!(matches!(tail.plan(9_500, 10_001, usize::MAX), Plan::Memory(_)));
    }
}
