//! The layout of `history.redb`: partitions, each with a table of records and four indexes.
//!
//! Records go into the newest partition, in the order in which their grants ended. So a batch works
//! on small trees. Trimming normally deletes the oldest partition as a whole, and deletes single
//! rows only from an oversized partition.
//!
//! The *reserve* is one more partition, which keeps some old records beyond the limits on count and
//! size.
//!
//! A peer's records are *staged*, hidden from readers, in partitions named `incoming.*`. Installing
//! its snapshot renames them, which makes them visible.

use super::by_name::{self, NameKey, NameValue};
use crate::codec::{self, DecodeError};
use leasehold_core::{ClientId, ResourceName};
use redb::{
    ReadOnlyTable, ReadTransaction, ReadableDatabase, ReadableTable, ReadableTableMetadata as _,
    Table, TableDefinition, TableError, TableHandle as _, Value, WriteTransaction,
};
use std::ops::RangeInclusive;

/// The table that stores the fields of [`Layout`], each as a number under its name.
const META: TableDefinition<'_, &str, u64> = TableDefinition::new("meta");
const APPLIED: &str = "applied";
const FIRST: &str = "first";
const CURRENT: &str = "current";
const BEFORE_MS: &str = "before_ms";
const DROPPED_MS: &str = "dropped_ms";
/// The key for the value that [`FIRST`] had at the last write by a release that maintains the
/// reserve. `RESERVE_AS_OF_MS` does the same for [`DROPPED_MS`]. If either differs from the current
/// value, an older release has trimmed the history since.
const RESERVE_AS_OF_FIRST: &str = "reserve_as_of_first";
const RESERVE_AS_OF_MS: &str = "reserve_as_of_ms";
/// The key under which every write stores a hash of the [`Layout`]. Releases that do not maintain
/// the index by name change the layout without updating this hash. So a mismatch shows that such a
/// release has written to the file, and that the index is outdated.
const NAMES_AS_OF: &str = "names_as_of";
/// Audit records up to this stamp may have been deleted.
const AUDIT_DROPPED_MS: &str = "audit_dropped_ms";
const STAGED: &str = "incoming";
const STAGED_FROM_MS: &str = "incoming_from_ms";
const STAGED_DROPPED_MS: &str = "incoming_dropped_ms";
const STAGED_BEFORE_MS: &str = "incoming_before_ms";

/// Blocks of at most [`super::revisions::BLOCK`] changes, by their first revision.
pub(super) const CHANGES: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("changes");

/// Audit records by revision.
pub(super) const AUDIT: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("audit");

/// The key of an index row: the hash of a name or an end time, followed by the grant's token.
pub(super) type Key = (u64, u64);

/// The content of the meta table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Layout {
    /// The newest log entry whose ended grants are all in this file.
    pub(super) applied: u64,
    /// The number of the oldest partition.
    pub(super) first: u64,
    /// The number of the newest partition, into which new records go.
    pub(super) current: u64,
    /// Records that ended before this instant are hidden, even if still stored.
    pub(super) before_ms: u64,
    /// Records of grants that ended up to this time may have been deleted or lost. After a restore,
    /// this is [`super::UNTIL_FIRST_LEADER`] until the node first leads.
    pub(super) dropped_ms: u64,
    pub(super) staged: Staged,
}

impl Layout {
    /// The hash that is stored under `NAMES_AS_OF`. It is computed from the `Debug` text, so
    /// renaming or adding a field makes the first start after an upgrade delete and rebuild the
    /// indexes by name.
    fn hash(&self) -> u64 {
        hash(&format!("{self:?}"))
    }
}

/// Describes the hidden partitions that a transfer from a peer has filled so far. They hold the
/// peer's records that ended from `from_ms` on, in the order of their end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct Staged {
    /// The number of staged partitions. They are numbered from 0.
    pub(super) count: u64,
    pub(super) from_ms: u64,
    /// The peer had deleted records that ended up to this time before it could send them.
    pub(super) dropped_ms: u64,
    /// The peer's age limit: it hides records that ended before this time.
    pub(super) before_ms: u64,
}

/// The kind of a partition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shelf {
    /// The ordinary partitions, which readers see.
    Kept,
    /// Records from a peer, which are hidden until its snapshot is installed.
    Staged,
    /// Old records that are kept beyond the limits on count and size. There is only one such
    /// partition, with number 0.
    Reserve,
}

/// The tables of one partition, for writing.
pub(super) struct PartitionMut<'t> {
    /// The encoded records, by token.
    pub(super) records: Table<'t, u64, &'static [u8]>,
    /// The index by resource. Its key is the hash of the resource's name and the token, and its
    /// value says whether the grant was exclusive.
    ///
    /// The hash keeps a row at 17 bytes instead of up to 520. Hashes can collide, so readers
    /// compare the name in the record.
    pub(super) by_resource: Table<'t, Key, bool>,
    /// The index by client. Its key is the hash of the client's label and the token.
    pub(super) by_client: Table<'t, Key, ()>,
    /// The index by time. Its key is the grant's end time and the token.
    pub(super) by_time: Table<'t, Key, ()>,
    /// The index by how the grant ended and by the name of its resource; see `by_name`. A partition
    /// from an older release may lack rows in it, so it counts as complete only if it has as many
    /// rows as there are records.
    pub(super) by_name: Table<'t, NameKey<'static>, NameValue>,
}

/// The tables of one partition as they were at one commit.
pub(super) struct Partition {
    pub(super) records: ReadOnlyTable<u64, &'static [u8]>,
    pub(super) by_resource: ReadOnlyTable<Key, bool>,
    pub(super) by_client: ReadOnlyTable<Key, ()>,
    pub(super) by_time: ReadOnlyTable<Key, ()>,
    /// The index by name, or `None` while it is incomplete, so that no reader misses a record by
    /// using it.
    pub(super) by_name: Option<ReadOnlyTable<NameKey<'static>, NameValue>>,
    /// The lowest and the highest token in the partition.
    pub(super) tokens: RangeInclusive<u64>,
}

/// A read-only view of the history file as of one commit. The tables `changes` and `audit` are
/// `None` until the first write creates them.
pub(super) struct View {
    /// The partitions that have records, newest first. The reserve comes last.
    pub(super) partitions: Vec<Partition>,
    /// How many records the reserve has.
    pub(super) reserved: u64,
    pub(super) changes: Option<ReadOnlyTable<u64, &'static [u8]>>,
    pub(super) audit: Option<ReadOnlyTable<u64, &'static [u8]>>,
    pub(super) dropped_ms: u64,
    pub(super) audit_dropped_ms: u64,
    pub(super) before_ms: u64,
}

struct Names {
    records: String,
    by_resource: String,
    by_client: String,
    by_time: String,
    by_name: String,
}

impl Names {
    fn new(shelf: Shelf, partition: u64) -> Self {
        let prefix = match shelf {
            Shelf::Kept => "",
            Shelf::Staged => "incoming.",
            Shelf::Reserve => "reserve.",
        };
        let name = |table: &str| format!("{prefix}{table}.{partition}");
        Self {
            records: name("records"),
            by_resource: name("by_resource"),
            by_client: name("by_client"),
            by_time: name("by_time"),
            by_name: name("by_name"),
        }
    }
}

fn table<K: redb::Key + 'static, V: Value + 'static>(name: &str) -> TableDefinition<'_, K, V> {
    TableDefinition::new(name)
}

fn name_table(name: &str) -> TableDefinition<'_, NameKey<'static>, NameValue> {
    table(name)
}

impl<'t> PartitionMut<'t> {
    pub(super) fn reserve(txn: &'t WriteTransaction) -> Result<Self, TableError> {
        Self::open(txn, Shelf::Reserve, 0)
    }

    pub(super) fn open(
        txn: &'t WriteTransaction,
        shelf: Shelf,
        partition: u64,
    ) -> Result<Self, TableError> {
        let names = Names::new(shelf, partition);
        Ok(Self {
            records: txn.open_table(table(&names.records))?,
            by_resource: txn.open_table(table(&names.by_resource))?,
            by_client: txn.open_table(table(&names.by_client))?,
            by_time: txn.open_table(table(&names.by_time))?,
            by_name: txn.open_table(table(&names.by_name))?,
        })
    }
}

pub(super) fn delete(
    txn: &WriteTransaction,
    shelf: Shelf,
    partition: u64,
) -> Result<(), TableError> {
    let names = Names::new(shelf, partition);
    txn.delete_table(table::<u64, &[u8]>(&names.records))?;
    txn.delete_table(table::<Key, bool>(&names.by_resource))?;
    txn.delete_table(table::<Key, ()>(&names.by_client))?;
    txn.delete_table(table::<Key, ()>(&names.by_time))?;
    txn.delete_table(name_table(&names.by_name))?;
    Ok(())
}

pub(super) fn delete_reserve(txn: &WriteTransaction) -> Result<(), TableError> {
    delete(txn, Shelf::Reserve, 0)
}

/// Deletes the history's reserve if an older release has trimmed the history since the reserve was
/// written.
///
/// Release 0.5.0 does not know the reserve. It may have deleted a lock's newer records while an
/// older one stayed in the reserve, which would then pass for the lock's previous grant.
pub(super) fn delete_outdated_reserve(db: &redb::Database) -> Result<(), redb::Error> {
    let Layout { first, dropped_ms, .. } = read_layout(db)?;
    let meta = db.begin_read()?.open_table(META)?;
    let stored = |name| meta.get(name).map(|found| found.map(|it| it.value()));
    let is_current = stored(RESERVE_AS_OF_FIRST)? == Some(first)
        && stored(RESERVE_AS_OF_MS)? == Some(dropped_ms);
    if !is_current && View::open(db)?.reserved > 0 {
        tracing::warn!("an older release has trimmed the history, so its reserve is deleted");
        let txn = db.begin_write()?;
        delete_reserve(&txn)?;
        txn.commit()?;
    }
    Ok(())
}

/// Deletes the index by name of every partition, if an older release has written to the file since
/// this release last did.
///
/// The older release has added and deleted records without updating this index. So an index could
/// have the right number of rows and still be wrong. That release has also left behind the indexes
/// of the partitions that it has deleted. The writer thread builds the indexes again later.
pub(super) fn delete_outdated_names(db: &redb::Database) -> Result<(), redb::Error> {
    let read = db.begin_read()?;
    let as_of = read.open_table(META)?.get(NAMES_AS_OF)?.map(|it| it.value());
    if as_of.is_some() && as_of != Some(read_layout(db)?.hash()) {
        let txn = db.begin_write()?;
        for index in read.list_tables()?.filter(|it| it.name().contains("by_name.")) {
            txn.delete_table(index)?;
        }
        txn.commit()?;
    }
    Ok(())
}

/// Renames a staged partition, which makes it visible.
pub(super) fn publish(txn: &WriteTransaction, staged: u64, kept: u64) -> Result<(), TableError> {
    let (from, to) = (Names::new(Shelf::Staged, staged), Names::new(Shelf::Kept, kept));
    txn.rename_table(table::<u64, &[u8]>(&from.records), table::<u64, &[u8]>(&to.records))?;
    txn.rename_table(table::<Key, bool>(&from.by_resource), table::<Key, bool>(&to.by_resource))?;
    txn.rename_table(table::<Key, ()>(&from.by_client), table::<Key, ()>(&to.by_client))?;
    txn.rename_table(table::<Key, ()>(&from.by_time), table::<Key, ()>(&to.by_time))?;
    // Open the index before renaming it, which creates it if it is missing. That is the case if an
    // older release has staged the partition.
    txn.rename_table(txn.open_table(name_table(&from.by_name))?, name_table(&to.by_name))?;
    Ok(())
}

impl Partition {
    fn open(
        txn: &ReadTransaction,
        shelf: Shelf,
        partition: u64,
    ) -> Result<Option<Self>, redb::Error> {
        let names = Names::new(shelf, partition);
        let records = optional(txn, table::<u64, &[u8]>(&names.records))?;
        let Some(records) = records else { return Ok(None) };
        let token = |end: Option<(redb::AccessGuard<'_, u64>, _)>| end.map(|(key, _)| key.value());
        let (first, last) = (token(records.first()?), token(records.last()?));
        let (Some(first), Some(last)) = (first, last) else { return Ok(None) };
        let by_name = match optional(txn, name_table(&names.by_name))? {
            Some(index) if index.len()? >= records.len()? => Some(index),
            _ => None,
        };
        Ok(Some(Self {
            records,
            by_resource: txn.open_table(table(&names.by_resource))?,
            by_client: txn.open_table(table(&names.by_client))?,
            by_time: txn.open_table(table(&names.by_time))?,
            by_name,
            tokens: first..=last,
        }))
    }
}

impl View {
    pub(super) fn open(db: &impl ReadableDatabase) -> Result<Self, redb::Error> {
        let txn = db.begin_read()?;
        let meta = txn.open_table(META)?;
        let layout = layout(&meta)?;
        let partitions = (layout.first..=layout.current).rev();
        let partitions =
            partitions.map(|n| Partition::open(&txn, Shelf::Kept, n)).filter_map(Result::transpose);
        let reserve = Partition::open(&txn, Shelf::Reserve, 0)?;
        Ok(Self {
            reserved: reserve.as_ref().map_or(Ok(0), |it| it.records.len())?,
            partitions: partitions.chain(reserve.map(Ok)).collect::<Result<_, _>>()?,
            changes: optional(&txn, CHANGES)?,
            audit: optional(&txn, AUDIT)?,
            dropped_ms: layout.dropped_ms,
            audit_dropped_ms: meta.get(AUDIT_DROPPED_MS)?.map_or(0, |it| it.value()),
            before_ms: layout.before_ms,
        })
    }
}

fn optional<K: redb::Key + 'static, V: Value + 'static>(
    txn: &ReadTransaction,
    table: TableDefinition<'_, K, V>,
) -> Result<Option<ReadOnlyTable<K, V>>, redb::Error> {
    match txn.open_table(table) {
        Ok(table) => Ok(Some(table)),
        Err(TableError::TableDoesNotExist(_)) => Ok(None),
        Err(cause) => Err(cause.into()),
    }
}

fn layout(meta: &impl ReadableTable<&'static str, u64>) -> Result<Layout, redb::Error> {
    let get =
        |name| -> Result<u64, redb::Error> { Ok(meta.get(name)?.map_or(0, |value| value.value())) };
    Ok(Layout {
        applied: get(APPLIED)?,
        first: get(FIRST)?,
        current: get(CURRENT)?,
        before_ms: get(BEFORE_MS)?,
        dropped_ms: get(DROPPED_MS)?,
        staged: Staged {
            count: get(STAGED)?,
            from_ms: get(STAGED_FROM_MS)?,
            dropped_ms: get(STAGED_DROPPED_MS)?,
            before_ms: get(STAGED_BEFORE_MS)?,
        },
    })
}

pub(super) fn write_layout(txn: &WriteTransaction, layout: Layout) -> Result<(), redb::Error> {
    let mut meta = txn.open_table(META)?;
    meta.insert(APPLIED, layout.applied)?;
    meta.insert(FIRST, layout.first)?;
    meta.insert(CURRENT, layout.current)?;
    meta.insert(BEFORE_MS, layout.before_ms)?;
    meta.insert(DROPPED_MS, layout.dropped_ms)?;
    meta.insert(RESERVE_AS_OF_FIRST, layout.first)?;
    meta.insert(RESERVE_AS_OF_MS, layout.dropped_ms)?;
    meta.insert(NAMES_AS_OF, layout.hash())?;
    meta.insert(STAGED, layout.staged.count)?;
    meta.insert(STAGED_FROM_MS, layout.staged.from_ms)?;
    meta.insert(STAGED_DROPPED_MS, layout.staged.dropped_ms)?;
    meta.insert(STAGED_BEFORE_MS, layout.staged.before_ms)?;
    Ok(())
}

pub(super) fn mark_audits_dropped(txn: &WriteTransaction, at_ms: u64) -> Result<(), redb::Error> {
    txn.open_table(META)?.insert(AUDIT_DROPPED_MS, at_ms)?;
    Ok(())
}

pub(super) fn read_layout(db: &impl ReadableDatabase) -> Result<Layout, redb::Error> {
    layout(&db.begin_read()?.open_table(META)?)
}

/// Initialises a new file.
pub(crate) fn create(db: &redb::Database) -> Result<(), redb::Error> {
    let txn = db.begin_write()?;
    txn.open_table(META)?;
    Ok(txn.commit()?)
}

/// Checks that the tables open and that each partition's first and last rows are readable. Returns
/// the log index up to which the file is complete.
pub(crate) fn check(db: &impl ReadableDatabase) -> Result<u64, redb::Error> {
    View::open(db)?;
    Ok(read_layout(db)?.applied)
}

pub(super) fn resource_key(resource: &ResourceName) -> u64 {
    hash(resource.as_str())
}

pub(super) fn client_key(client: &ClientId) -> u64 {
    hash(client.as_str())
}

/// Hashes a name for an index, by FNV-1a with a final mix for its weak high bits. The hashes are
/// stored, so this function must never change. A collision only costs a reader extra comparisons.
///
/// Source: Fowler, Noll and Vo 1991; the last steps after Appleby's MurmurHash3.
fn hash(text: &str) -> u64 {
    let mut hash = text.bytes().fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    });
    hash ^= hash >> 33;
    hash = hash.wrapping_mul(0xff51_afd7_ed55_8ccd);
    hash ^= hash >> 33;
    hash = hash.wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    hash ^ (hash >> 33)
}

pub(super) fn last_ended(target: &PartitionMut<'_>) -> Result<Option<Key>, redb::Error> {
    Ok(target.by_time.last()?.map(|(key, _)| key.value()))
}

pub(super) fn remove(target: &mut PartitionMut<'_>, token: u64) -> Result<(), redb::Error> {
    let Some(row) = target.records.remove(token)?.map(|row| row.value().to_vec()) else {
        return Ok(());
    };
    let record = codec::decode_record(&row).map_err(damaged)?;
    target.by_resource.remove((resource_key(&record.grant.resource), token))?;
    target.by_client.remove((client_key(&record.grant.owner.client), token))?;
    target.by_time.remove((record.ended_at_ms, token))?;
    target.by_name.remove(by_name::row(&record).0)?;
    Ok(())
}

/// Deletes the `count` records of the partition that ended first. Returns the end time of the last
/// one deleted.
pub(super) fn drop_rows(
    partition: &mut PartitionMut<'_>,
    count: u64,
) -> Result<Option<u64>, redb::Error> {
    let mut last_ms = None;
    for _ in 0..count {
        let first = partition.by_time.pop_first()?.map(|(key, _)| key.value());
        let unindexed = || {
            redb::Error::Corrupted(
                "a lock history record is missing from the index by end time".to_owned(),
            )
        };
        let (ended_ms, token) = first.ok_or_else(unindexed)?;
        remove(partition, token)?;
        last_ms = Some(ended_ms);
    }
    Ok(last_ms)
}

pub(super) fn damaged(cause: DecodeError) -> redb::Error {
    redb::Error::Corrupted(cause.to_string())
}
