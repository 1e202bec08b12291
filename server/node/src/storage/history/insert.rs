//! Inserts a batch of records of ended grants into a *partition* of the history file, which is a
//! table of records with its four indexes.
//!
//! redb copies every page that a transaction changes, so the cost of a batch depends on how many
//! pages it touches. Each index is therefore filled in key order, so that neighbouring rows share
//! one copy.

use super::by_name;
use super::tables::{Key, PartitionMut, client_key, resource_key};
use crate::codec;
use leasehold_core::command::Mode;
use leasehold_core::outcome::GrantRecord;
use redb::{CursorError, Table, Value};
use std::ops::Bound;
use std::sync::Arc;

/// Inserts the records and their rows in the four indexes.
pub(super) fn insert_records(
    mut target: PartitionMut<'_>,
    records: &[Arc<GrantRecord>],
) -> Result<(), redb::Error> {
    let mut records: Vec<_> = records.iter().map(Arc::as_ref).collect();
    // This sort is cheap. The records come in the order of their end, which is nearly the order of
    // their tokens, because most locks are held for a similar time.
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
    insert_run(&mut target.by_time, sorted(&records, |it| it.ended_at_ms).into_iter(), |_| ())?;
    let mut names: Vec<_> = records.iter().map(|record| by_name::row(record)).collect();
    names.sort_unstable();
    insert_run(&mut target.by_name, names.into_iter(), |value| *value)
}

/// Inserts `rows`, whose keys must ascend.
///
/// Usually no stored row lies between them, so a cursor can insert them in a run, without searching
/// the tree for each. Where a stored row does lie between, a new cursor starts.
fn insert_run<'k, K: redb::Key + 'static, V: Value + 'static, T>(
    table: &mut Table<'_, K, V>,
    rows: impl ExactSizeIterator<Item = (K::SelfType<'k>, T)>,
    value: impl Fn(&T) -> V::SelfType<'_>,
) -> Result<(), redb::Error>
where
    K::SelfType<'k>: Copy,
{
    /// With fewer rows left than this, single inserts are cheaper than opening a cursor.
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

/// Returns the rows of one index, sorted by `key` and then by token. `records` must already be
/// sorted by token, because the stable sort compares only `key`.
fn sorted<'a>(records: &[&'a GrantRecord], key: fn(&GrantRecord) -> u64) -> Vec<Row<'a>> {
    let mut rows: Vec<_> = records.iter().map(|it| ((key(it), it.grant.token.0), *it)).collect();
    rows.sort_by_key(|((first, _), _)| *first);
    rows
}
