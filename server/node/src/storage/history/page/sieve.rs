//! Continues the scan for a page with only those rows that the index by name lets through.
//!
//! A scan in the order of the page is cheapest while most rows match. Once many have not, the sieve
//! takes over. It has to read all of a partition's matches to put them in order, so it opens a
//! partition only when the page reaches it.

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
    /// What the scan has left of each partition. The one with the highest key comes last.
    unopened: Vec<Source<'p, V>>,
    pub(super) opened: Vec<&'p Partition>,
    /// The keys that remain, in ascending order, each with its partition's place in `opened`.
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

    /// The next lower key of the scanned index whose record may match.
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
        // The parts of a scope may overlap.
        self.keys.dedup();
        Ok(Some((partition, head)))
    }

    /// The keys below the source's head whose records may match.
    ///
    /// It reads the scanned index along with the index by name, and takes the one that is cheaper.
    /// So a client with few grants does not pay for the many in a busy scope.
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
        let key = |(ms, token)| (if self.filter.by_time() { ms } else { head.0 }, token);
        Ok(found.into_iter().map(key).filter(|key| *key < head).collect())
    }
}
