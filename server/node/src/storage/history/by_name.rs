//! The history's index by name. It finds the ended grants whose resources are in a *scope* (the
//! names that a caller may see) or have a prefix, or that ended in a certain way such as by expiry,
//! without decoding any other record. Each *partition*, which holds the records of one period, has
//! its own index.
//!
//! The records are written in batches, and the database copies every page that a batch changes. In
//! an index that was sorted by name alone, each batch would change pages all over the tree. So the
//! rows are sorted by how the grant ended, then by *run*, which is a range of consecutive tokens,
//! and only then by name. A batch has mostly new tokens, and so changes only the last runs. In
//! return, a search must look up its names once in each run.
//!
//! Releases up to 0.7.0 do not write this index, so a partition may lack it. Readers then use the
//! other indexes, until the history's writer thread has built it.

use super::Narrow;
use super::budget::{Budget, table_bytes};
use super::tables::{Key, Layout, Partition, PartitionMut, Shelf, client_key};
use crate::codec;
use crate::storage::fatal::AnyError;
use leasehold_core::outcome::GrantRecord;
use leasehold_core::{ClientId, ResourceName};
use redb::{ReadableTable as _, ReadableTableMetadata as _, WriteTransaction};
use std::ops::Range;

/// How many consecutive tokens form one run. The numbers of the runs are stored, so this must never
/// change.
///
/// With longer runs, a page for a common prefix would read more rows. With shorter runs, a page for
/// a rare prefix would need more look-ups.
const RUN_TOKENS: u64 = 8_192;

/// The key of a row: how the grant ended, the number of its token's run, the name of its resource,
/// and its token.
pub(super) type NameKey<'a> = (u8, u64, &'a [u8], u64);
/// The value of a row: the grant's end time, and 16 bits of the hash of its client id. With these,
/// a search can filter by time and client without reading the record.
pub(super) type NameValue = (u64, u16);

pub(super) fn row(record: &GrantRecord) -> (NameKey<'_>, NameValue) {
    let (name, token) = (record.grant.resource.as_str().as_bytes(), record.grant.token.0);
    let value = (record.ended_at_ms, short_hash(&record.grant.owner.client));
    ((record.how as u8, token / RUN_TOKENS, name, token), value)
}

fn short_hash(client: &ClientId) -> u16 {
    client_key(client) as u16
}

/// Finds the records of the partition that may meet the conditions in `narrow`, and that belong to
/// `resource` if one is given. Returns the end time and the token of each, in no particular order.
/// The caller must still check each record, because hashes of clients can collide.
///
/// Returns `None` if the partition's index is incomplete. `goes_on` is called for each run and each
/// row, and lets the caller give up a search that costs too much: if it returns `false`, the result
/// is `None` too.
pub(super) fn find(
    partition: &Partition,
    narrow: &Narrow,
    resource: Option<&ResourceName>,
    mut goes_on: impl FnMut() -> Result<bool, AnyError>,
) -> Result<Option<Vec<Key>>, AnyError> {
    let Some(index) = &partition.by_name else { return Ok(None) };
    let (names, tokens) = (name_ranges(narrow, resource), narrow.tokens(partition, u64::MAX)?);
    let client = narrow.client.as_ref().map(short_hash);
    let (first_how, last_how) = narrow.how.map_or((0, u8::MAX), |how| (how as u8, how as u8));
    let end: NameKey<'_> = (last_how, u64::MAX, b"", 0);
    let mut next_run: NameKey<'_> = (first_how, 0, b"", 0);
    let mut found = Vec::new();
    while let Some((first, _)) = index.range(next_run..end)?.next().transpose()? {
        if !goes_on()? {
            return Ok(None);
        }
        let (how, run, ..) = first.value();
        next_run = (how, run + 1, b"", 0);
        for range in names.iter().filter(|_| run * RUN_TOKENS < tokens.end) {
            for row in index.range((how, run, &*range.start, 0)..(how, run, &*range.end, 0))? {
                #[cfg(test)]
                super::by_name_tests::count(|work| work.rows += 1);
                if !goes_on()? {
                    return Ok(None);
                }
                let (key, value) = row?;
                let (token, (ended_ms, of_client)) = (key.value().3, value.value());
                if tokens.contains(&token)
                    && client.is_none_or(|client| client == of_client)
                    && narrow.from_ms.is_none_or(|from_ms| ended_ms > from_ms)
                {
                    found.push((ended_ms, token));
                }
            }
        }
    }
    Ok(Some(found))
}

/// The byte ranges of the names to look up: those in the scope of `narrow` that equal `resource`,
/// or without a `resource`, those that have the prefix of `narrow`.
fn name_ranges(narrow: &Narrow, resource: Option<&ResourceName>) -> Vec<Range<Vec<u8>>> {
    // No name contains the byte 0 or 0xff. So a range up to the name plus 0 contains only that
    // name, and a range up to a prefix plus 0xff contains all names with that prefix.
    let exactly = |name: &str| Vec::from(name)..[name.as_bytes(), &[0]].concat();
    let under = |prefix: &str| Vec::from(prefix)..[prefix.as_bytes(), &[0xff]].concat();
    let prefix = narrow.prefix.as_deref().unwrap_or_default();
    let asked = resource.map_or_else(|| under(prefix), |name| exactly(name.as_str()));
    if narrow.scope.is_whole() {
        return vec![asked];
    }
    let parts =
        narrow.scope.parts().map(|it| if it.ends_with('/') { under(it) } else { exactly(it) });
    let shared = parts.map(|it| it.start.max(asked.start.clone())..it.end.min(asked.end.clone()));
    shared.filter(|range| !range.is_empty()).collect()
}

/// The partitions that may still lack their index by name: those that existed when the node
/// started, and have not been checked since. The newest comes last.
pub(super) struct Unchecked(Vec<(Shelf, u64)>);

impl Unchecked {
    /// Lists the history's reserve, which keeps some old records, and all ordinary partitions.
    pub(super) fn all(layout: Layout) -> Self {
        let kept = (layout.first..=layout.current).map(|number| (Shelf::Kept, number));
        Self([(Shelf::Reserve, 0)].into_iter().chain(kept).collect())
    }

    /// Builds the index of the newest partition whose index is incomplete, and returns whether it
    /// has built one. It builds only one in each call, because new records cannot be written
    /// meanwhile.
    ///
    /// A partition is skipped until the next start if its index might take the history over its
    /// size `budget`, because the oldest records would then be deleted to make room.
    pub(super) fn index_next(
        &mut self,
        txn: &WriteTransaction,
        layout: &Layout,
        budget: Option<&Budget>,
    ) -> Result<bool, redb::Error> {
        self.0.retain(|(shelf, number)| *shelf == Shelf::Reserve || *number >= layout.first);
        while let Some((shelf, number)) = self.0.pop() {
            let partition = PartitionMut::open(txn, shelf, number)?;
            if partition.by_name.len()? >= partition.records.len()? {
                continue;
            }
            // Estimate the index's size from above: a row of the index is smaller than its record,
            // but the index's pages may be half empty.
            let most_bytes = 2 * table_bytes(&partition.records)?;
            drop(partition);
            if budget.map_or(Ok(true), |it| it.has_room(txn, layout, most_bytes))? {
                let mut partition = PartitionMut::open(txn, shelf, number)?;
                for stored in partition.records.iter()? {
                    // Skip a damaged record, because an error here would stop the node. The index
                    // then stays incomplete and is not used, so a read that reaches the record
                    // still reports the damage.
                    let Ok(record) = codec::decode_record(stored?.1.value()) else { continue };
                    let (key, value) = row(&record);
                    partition.by_name.insert(key, value)?;
                }
                return Ok(true);
            }
        }
        Ok(false)
    }
}
