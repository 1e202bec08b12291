//! Reads entries of the Raft log for openraft. The newest entries come from memory, and older ones
//! from the file, on a blocking thread.
//!
//! The writer thread may truncate or purge the log during a read from the file. So the result is
//! checked for gaps, and the read is retried if it has any.

use super::contents::PIECE_COUNT;
use super::file::read_piece;
use super::tail::Plan;
use super::{FILE, View};
use crate::storage::fatal::{AnyError, Fatal};
use crate::types::{Entry, TypeConfig, Vote};
use futures_util::{Stream, StreamExt, stream};
use openraft::storage::RaftLogReader;
use openraft::{OptionalSend, RaftTypeConfig};
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

/// How often a read is attempted before missing entries count as a storage fault.
///
/// An attempt can fail harmlessly if the log is truncated between the look at memory and the read
/// from the file.
const TRIES: usize = 8;

/// Reads entries of the log while the writer thread goes on writing.
#[derive(Clone)]
pub(crate) struct LogReader {
    pub(super) view: Arc<View>,
    pub(super) fatal: Fatal,
}

impl RaftLogReader<TypeConfig> for LogReader {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> Result<Vec<Entry>, io::Error>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (start, end) = half_open(&range);
        self.read(start, end, usize::MAX).await
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.view.contents.lock().vote)
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        self.read(start, end, PIECE_COUNT).await
    }

    /// Streams the entries piece by piece, to bound the memory. At a restart, the range can be the
    /// whole log since the snapshot.
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<<TypeConfig as RaftTypeConfig>::Entry, io::Error>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (start, end) = half_open(&range);
        let end = end.min(self.view.tail.lock().next_index());
        let pieces = stream::try_unfold((self.clone(), start), move |(reader, next)| async move {
            if next >= end {
                return Ok(None);
            }
            let piece = reader.read(next, end, PIECE_COUNT).await?;
            let after = piece.last().map(|entry| entry.log_id.index + 1);
            Ok::<_, io::Error>(after.map(|after| (piece, (reader, after))))
        });
        pieces
            .flat_map(|piece| match piece {
                Ok(entries) => stream::iter(entries.into_iter().map(Ok).collect::<Vec<_>>()),
                Err(error) => stream::iter(vec![Err(error)]),
            })
            .boxed()
    }
}

impl LogReader {
    /// Reads the entries `start..end`. With a `count_max` of `usize::MAX`, it returns all that the
    /// log has. With any other, it may return only the first of them.
    async fn read(&self, start: u64, end: u64, count_max: usize) -> io::Result<Vec<Entry>> {
        let mut tries = 0;
        while tries < TRIES {
            let plan = self.view.tail.lock().plan(start, end, count_max);
            let (from, to, then) = match plan {
                Plan::Memory(entries) => return Ok(entries),
                Plan::File { start, end, then } => (start, end, then),
            };
            let mut entries = self.read_file(from, to, count_max).await?;
            if is_whole(&entries, from, to, count_max) {
                entries.extend(then);
                return Ok(entries);
            }
            // If the log has meanwhile been purged beyond `from`, that explains the missing
            // entries, and the attempt is not counted. Otherwise frequent purges could use up the
            // attempts and stop a healthy node.
            tries += usize::from(self.view.tail.lock().first_index() <= from);
        }
        let cause = format!("log entries are missing between {start} and {end} (exclusive)");
        Err(self.fail(cause.into()))
    }

    async fn read_file(&self, from: u64, to: u64, count_max: usize) -> io::Result<Vec<Entry>> {
        let view = Arc::clone(&self.view);
        let reading = crate::runtime::blocking(move || read_range(&view, from, to, count_max));
        let read = reading.await.ok_or_else(crate::runtime::lost)?;
        read.map_err(|cause| self.fail(cause.into()))
    }

    /// Stops the node after a read error, because an unreadable entry can be neither replicated nor
    /// applied.
    fn fail(&self, cause: AnyError) -> io::Error {
        self.fatal.raise(FILE, "read", cause).to_io()
    }
}

/// Whether a read of `from..to` has succeeded: the entries are consecutive from `from`, and reach
/// `to`. A read with a `count_max` may end earlier, but needs at least one entry.
fn is_whole(entries: &[Entry], from: u64, to: u64, count_max: usize) -> bool {
    let in_order = entries.iter().zip(from..).all(|(entry, index)| entry.log_id.index == index);
    let next = entries.last().map_or(from, |entry| entry.log_id.index + 1);
    in_order && (next == to || (count_max != usize::MAX && next > from))
}

fn read_range(view: &View, mut from: u64, to: u64, count_max: usize) -> io::Result<Vec<Entry>> {
    // Locate all pieces under one lock. Otherwise a truncation between two pieces could make the
    // result mix entries from before and after it.
    let (contents, mut pieces) = (view.contents.lock(), Vec::new());
    while from >= contents.first_index()
        && let piece = contents.piece(from, to)
        && !piece.is_empty()
    {
        // A *piece* is as many entries as one read of the file may fetch. A limited read takes only
        // one.
        from = if count_max == usize::MAX { from + piece.len() as u64 } else { to };
        pieces.push(piece);
    }
    drop(contents);
    let mut entries = Vec::new();
    for piece in pieces {
        entries.append(&mut read_piece(&view.stream, &piece)?);
    }
    Ok(entries)
}

fn half_open(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}
