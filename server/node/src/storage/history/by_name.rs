//! The index by name, which finds the records of a scope, a prefix or an outcome without decoding
//! any other record.
//!
//! One index sorted by name alone would make each batch rewrite pages all over the tree. So the
//! rows are sorted by name only within a *run* of consecutive tokens. A batch then appends to the
//! index, and a search makes one look-up in each run.
//!
//! Releases up to 0.7.0 do not know this index, so a partition may lack it. Readers then use the
//! other indexes, until the writer has built it.

use super::Narrow;
use super::budget::{Budget, table_bytes};
use super::tables::{Key, Layout, Partition, PartitionMut, Shelf, client_key};
use crate::codec;
use crate::storage::fatal::AnyError;
use leasehold_core::outcome::GrantRecord;
use leasehold_core::{ClientId, ResourceName};
use redb::{ReadableTable as _, ReadableTableMetadata as _, WriteTransaction};
use std::ops::Range;

/// The tokens in one run. The run's number is stored, so this must never change. A page of a busy
/// prefix reads more rows if runs are longer, and one of a rare prefix makes more look-ups if they
/// are shorter.
const RUN_TOKENS: u64 = 8_192;

/// How the grant ended, its run, the name of its resource, and its token.
pub(super) type NameKey<'a> = (u8, u64, &'a [u8], u64);
/// The grant's end time, and a short hash of its client.
pub(super) type NameValue = (u64, u16);

pub(super) fn row(record: &GrantRecord) -> (NameKey<'_>, NameValue) {
    let (name, token) = (record.grant.resource.as_str().as_bytes(), record.grant.token.0);
    let value = (record.ended_at_ms, short_hash(&record.grant.owner.client));
    ((record.how as u8, token / RUN_TOKENS, name, token), value)
}

fn short_hash(client: &ClientId) -> u16 {
    client_key(client) as u16
}

/// Finds the end time and token of each record in the partition that may meet `narrow` and belong
/// to `resource`, in no particular order.
///
/// Returns `None` if the partition's index is incomplete, or as soon as `goes_on`, which is called
/// for each run and each row, returns `false`.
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

/// The ranges of the names that are in the scope, and that equal `resource` or have the prefix.
fn name_ranges(narrow: &Narrow, resource: Option<&ResourceName>) -> Vec<Range<Vec<u8>>> {
    // No name contains the byte 0 or 0xff.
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

/// The partitions that existed when the node started, and whose indexes have not been checked yet.
/// The newest comes last.
pub(super) struct Unchecked(Vec<(Shelf, u64)>);

impl Unchecked {
    pub(super) fn all(layout: Layout) -> Self {
        let kept = (layout.first..=layout.current).map(|number| (Shelf::Kept, number));
        Self([(Shelf::Reserve, 0)].into_iter().chain(kept).collect())
    }

    /// Completes the index of the newest partition that lacks rows, and returns whether there was
    /// such a partition. More than one at a time would hold up the new records for too long.
    ///
    /// A partition is passed over if its index might exceed the budget, which would delete records.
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
            // A row is smaller than its record, but the index's pages may be half empty.
            let most_bytes = 2 * table_bytes(&partition.records)?;
            drop(partition);
            if budget.map_or(Ok(true), |it| it.has_room(txn, layout, most_bytes))? {
                let mut partition = PartitionMut::open(txn, shelf, number)?;
                for stored in partition.records.iter()? {
                    // A damaged record must not stop the node. The index stays incomplete, so a
                    // page that reaches the record reports it.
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
