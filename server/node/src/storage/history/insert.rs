//! Inserts a batch of records into a partition.
//!
//! A batch costs by the pages that it touches. So each index is filled in key order, and
//! neighbouring rows share one page copy.

use super::tables::{Key, PartitionMut, client_key, resource_key};
use crate::codec;
use leasehold_core::command::Mode;
use leasehold_core::outcome::GrantRecord;
use redb::{CursorError, Table, Value};
use std::ops::Bound;
use std::sync::Arc;

/// Inserts the records and their rows in the three indexes.
pub(super) fn insert_records(
    mut target: PartitionMut<'_>,
    records: &[Arc<GrantRecord>],
) -> Result<(), redb::Error> {
    let mut records: Vec<_> = records.iter().map(Arc::as_ref).collect();
    // Nearly sorted already: tokens rise, and most locks are held for a similar time.
    records.sort_by_key(|record| record.grant.token);
    let encode = |record: &&GrantRecord| {
        let mut bytes = Vec::with_capacity(256);
        codec::encode_record(record, &mut bytes);
        (record.grant.token.0, bytes)
    };
    insert_run(&mut target.records, records.iter().map(encode), |bytes| bytes.as_slice())?;
    let same_hash = |a: &Row<'_>, b: &Row<'_>| a.0.0 == b.0.0;
    for run in sorted(&records, |it| resource_key(&it.grant.resource)).chunk_by(same_hash) {
        let exclusive = |(key, record): &Row<'_>| (*key, record.grant.mode == Mode::Exclusive);
        insert_run(&mut target.by_resource, run.iter().map(exclusive), |exclusive| *exclusive)?;
    }
    for run in sorted(&records, |it| client_key(&it.grant.owner.client)).chunk_by(same_hash) {
        insert_run(&mut target.by_client, run.iter().copied(), |_| ())?;
    }
    insert_run(&mut target.by_time, sorted(&records, |it| it.ended_at_ms).into_iter(), |_| ())
}

/// Inserts ascending rows that mostly have no stored row between them. A cursor builds their pages
/// at once, where single inserts would search the tree for each.
fn insert_run<K, V: Value + 'static, T>(
    table: &mut Table<'_, K, V>,
    rows: impl ExactSizeIterator<Item = (K, T)>,
    value: impl Fn(&T) -> V::SelfType<'_>,
) -> Result<(), redb::Error>
where
    K: for<'a> Value<SelfType<'a> = K> + redb::Key + Copy + 'static,
{
    /// Fewer rows do not pay for a cursor.
    const RUN_MIN: usize = 4;
    let mut rows = rows.peekable();
    while let Some((first, row)) = rows.next() {
        table.insert(first, value(&row))?;
        if rows.len() < RUN_MIN {
            continue;
        }
        let mut cursor = table.upper_bound_mut(Bound::Included(first))?;
        while let Some((key, row)) = rows.peek() {
            match cursor.insert_before(*key, value(row)) {
                Err(CursorError::UnorderedKey) => break,
                inserted => inserted?,
            }
            rows.next();
        }
        cursor.close()?;
    }
    Ok(())
}

/// A record with its key in one index.
type Row<'a> = (Key, &'a GrantRecord);

/// The rows of an index, in its order. `records` are in the order of their tokens, which a stable
/// sort keeps.
fn sorted<'a>(records: &[&'a GrantRecord], key: fn(&GrantRecord) -> u64) -> Vec<Row<'a>> {
    let mut rows: Vec<_> = records.iter().map(|it| ((key(it), it.grant.token.0), *it)).collect();
    rows.sort_by_key(|((first, _), _)| *first);
    rows
}
