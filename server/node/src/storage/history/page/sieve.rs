//! Speeds up the scan for a page of ended grants when few records match its conditions.
//!
//! A page is normally filled by scanning an index in the page's order, and decoding every record to
//! check it. That is cheapest while most records match. After many misses, the scan hands over to
//! the *sieve*. The sieve yields the remaining keys of the scanned index in the same order, but
//! leaves out those that the index by name rules out, so their records are never decoded. The
//! *index by name* lists each grant's resource, end time, kind of end, and a hash of its client.
//!
//! The history consists of *partitions*, each with its own indexes. The index by name has another
//! order than the page, so the sieve must find and sort all candidates of a partition at once. This
//! is called *opening* the partition, and is put off until the page reaches that partition's
//! highest remaining key.

use super::{Filter, Narrow};
use crate::storage::fatal::AnyError;
use crate::storage::history::by_name;
use crate::storage::history::merge::{IndexValue, Source};
use crate::storage::history::tables::{Key, Partition};

/// Decoding a record costs about as much as reading this many rows of an index.
const ROWS_PER_RECORD: usize = 8;

pub(super) struct Sieve<'p, V: IndexValue> {
    filter: &'p Filter,
    narrow: &'p Narrow,
    /// The rows that the scan has not read yet, for each partition that is not opened. The
    /// partition with the highest remaining key comes last.
    unopened: Vec<Source<'p, V>>,
    pub(super) opened: Vec<&'p Partition>,
    /// The candidates from the opened partitions that have not been returned yet, in ascending
    /// order. Each has the position of its partition in `opened`.
    keys: Vec<(Key, usize)>,
}

impl<'p, V: IndexValue> Sieve<'p, V> {
    pub(super) fn new(
        filter: &'p Filter,
        narrow: &'p Narrow,
        mut rest: Vec<Source<'p, V>>,
    ) -> Self {
        rest.sort_by_key(|source| source.head.0);
        Self { filter, narrow, unopened: rest, opened: Vec::new(), keys: Vec::new() }
    }

    /// Returns the next lower key of the scanned index whose record may match, with its partition.
    /// Returns `None` at the end of the index.
    pub(super) fn next(&mut self) -> Result<Option<(&'p Partition, Key)>, AnyError> {
        let highest = self.keys.last().map(|(key, _)| *key);
        let Some(source) = self.unopened.pop_if(|source| Some(source.head.0) > highest) else {
            return Ok(self.keys.pop().map(|(key, at)| (self.opened[at], key)));
        };
        let (partition, head, at) = (source.partition, source.head.0, self.opened.len());
        let keys = self.below_head(source)?;
        self.opened.push(partition);
        self.keys.extend(keys.into_iter().map(|key| (key, at)));
        self.keys.sort_unstable();
        // A key is found twice if two parts of the scope cover its name, such as `a/` and `a/b/`.
        self.keys.dedup();
        Ok(Some((partition, head)))
    }

    /// Opens a partition: returns the keys of the scanned index whose records may match, among
    /// those below `source.head`, which is the partition's highest remaining row.
    ///
    /// The index by name is not always the cheaper way. For a client with few grants in a busy
    /// scope, it would read far more rows than the index by client has left. So for every
    /// `ROWS_PER_RECORD` rows of the index by name, we also read one row of the scanned index. If
    /// the scanned index ends first, or the partition has no index by name, we return all remaining
    /// keys of the scanned index.
    fn below_head(&self, source: Source<'p, V>) -> Result<Vec<Key>, AnyError> {
        let Source { partition, rows, head: (head, _) } = source;
        let mut scan = rows.rev().map(|row| row.map(|(key, _)| key.value()));
        let (mut scanned, mut rows_read) = (Vec::new(), 0);
        let is_cheaper = || -> Result<bool, AnyError> {
            rows_read += 1;
            if rows_read % ROWS_PER_RECORD == 0 {
                let Some(key) = scan.next() else { return Ok(false) };
                scanned.push(key?);
            }
            Ok(true)
        };
        let resource = match self.filter {
            Filter::Resource(resource) => Some(resource),
            _ => None,
        };
        let Some(found) = by_name::find(partition, self.narrow, resource, is_cheaper)? else {
            return Ok(scanned.into_iter().map(Ok).chain(scan).collect::<Result<_, _>>()?);
        };
        // Convert to keys of the scanned index. Those begin with the end time, or else with the
        // hash of the resource or client, which is the same in all rows of the scan.
        let key = |(ms, token)| (if self.filter.by_time() { ms } else { head.0 }, token);
        Ok(found.into_iter().map(key).filter(|key| *key < head).collect())
    }
}
