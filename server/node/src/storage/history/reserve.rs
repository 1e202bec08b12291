//! The history's reserve: an extra partition that keeps some of the records which the limits on
//! count and size would delete. So a busy domain does not push all records of a quiet one out of
//! the history.
//!
//! The history stores its records in *partitions*, and a *trim* deletes the oldest ones. The
//! reserve is divided into *shares*. Each domain with settings of its own has a share. So has each
//! *reader*, which is a binding (a policy applied to a pattern of locks) whose policy reads the
//! previous grant of a lock.
//!
//! The reserve's records are older than all others, and are read and sent to peers like them. Each
//! trim chooses them anew, from the reserve and from the records that it deletes. A share keeps its
//! newest records, so a lock never has an older record without all its later ones.

use super::insert::insert_records;
use super::shares::{Candidate, Claims, Shares};
use super::tables::{self, Layout, PartitionMut, Shelf, damaged, resource_key};
use crate::previous_reader::{FindReaders, PreviousReader};
use crate::{codec, runtime};
use leasehold_core::Catalog;
use leasehold_core::outcome::GrantRecord;
use parking_lot::Mutex;
use redb::{ReadableTable as _, ReadableTableMetadata as _, WriteTransaction};
use std::collections::{BTreeMap, HashSet};
use std::sync::Arc;
use std::time::Instant;

/// The reserve may take at most the record limit divided by this, and the byte budget divided by
/// this.
const PARTS: u64 = 4;
/// The most records in the reserve, however high the record limit is. Every trim reads the whole
/// reserve, so it must stay bounded. This cap applies at about the same record limit as the cap on
/// a partition's size.
const RECORDS_MAX: u64 = 250_000;
/// A record's *cost* is the bytes that it counts against the reserve's limit. This is added to its
/// own bytes, for its key and its rows in the indexes. Do not raise this number: a reserve that an
/// earlier release has filled would then exceed its limit, and lose records at the upgrade.
const INDEX_BYTES: u64 = 64;
/// The factor from a record's bytes to its estimated space in the file. Pages that are filled in
/// random order may be half empty.
const PAGE_SLACK: u64 = 2;
/// How many records are copied to the reserve in one step, which bounds the memory that a trim
/// needs.
const MOVED_AT_ONCE: usize = 4_096;

pub(super) type Finder = Arc<dyn Fn(&Catalog) -> Vec<PreviousReader> + Send + Sync>;

pub(super) struct HistoryReserve {
    /// The domains and the catalog of bindings, which decide who has a share.
    pub(super) claims: Mutex<Claims>,
    pub(super) finder: Mutex<Finder>,
    /// For each binding, when this process last deleted the newest record of a lock that the
    /// binding covers.
    pub(super) losses: Mutex<BTreeMap<String, Instant>>,
}

/// Moves records into the reserve during one trim. It holds the limits on count and size that the
/// reserve has in that trim.
pub(super) struct Rescue<'a> {
    reserve: &'a HistoryReserve,
    records_max: u64,
    bytes_max: u64,
}

impl HistoryReserve {
    pub(super) fn new(find_readers: FindReaders) -> Self {
        Self {
            claims: Mutex::default(),
            finder: Mutex::new(Arc::new(find_readers)),
            losses: Mutex::default(),
        }
    }

    pub(super) fn within(&self, keep: u64, budget_bytes: Option<u64>) -> Rescue<'_> {
        /// A cap on the reserve's bytes, for a history without a budget. It is more than any
        /// reserve takes, and small enough that sums of costs do not overflow.
        const AMPLE_BYTES: u64 = 1 << 40;
        let bytes_max = (budget_bytes.unwrap_or(u64::MAX) / PARTS).min(AMPLE_BYTES);
        let fitting = bytes_max / (PAGE_SLACK * INDEX_BYTES);
        let records_max = (keep / PARTS).min(RECORDS_MAX).min(fitting);
        Rescue { reserve: self, records_max, bytes_max }
    }
}

impl Rescue<'_> {
    /// Deletes the reserve's records that have passed the age limit. If the reserve still has too
    /// many, because the record limit was lowered, chooses anew which of them stay.
    pub(super) fn trim(&self, txn: &WriteTransaction, layout: &Layout) -> Result<(), redb::Error> {
        let mut reserve = PartitionMut::reserve(txn)?;
        let expired = reserve.by_time.range(..(layout.before_ms, 0))?.count();
        tables::drop_rows(&mut reserve, expired as u64)?;
        let is_too_large = reserve.records.len()? > self.records_max;
        drop(reserve);
        if is_too_large {
            self.take_from_oldest(txn, layout, 0)?;
        }
        Ok(())
    }

    /// Chooses the reserve's records anew, from its present ones and the first `count` records of
    /// the oldest partition. The caller deletes those `count` records afterwards.
    pub(super) fn take_from_oldest(
        &self,
        txn: &WriteTransaction,
        layout: &Layout,
        count: u64,
    ) -> Result<(), redb::Error> {
        let claims = self.reserve.claims.lock().clone();
        let find_readers = Arc::clone(&self.reserve.finder.lock());
        let readers = find_readers(&claims.catalog);
        self.reserve.losses.lock().retain(|name, _| readers.iter().any(|it| it.binding == *name));
        if claims.domains.is_empty() && readers.is_empty() {
            return Ok(tables::delete_reserve(txn)?);
        }

        let mut reserve = PartitionMut::reserve(txn)?;
        let partitions: Vec<_> = (layout.first..=layout.current)
            .map(|partition| PartitionMut::open(txn, Shelf::Kept, partition))
            .collect::<Result<_, _>>()?;
        let Some(oldest) = partitions.first() else { return Ok(()) };
        let leaving = first_tokens(oldest, count)?;
        let reserved = first_tokens(&reserve, u64::MAX)?;
        let mut shares = Shares::new(&claims.domains, &readers);
        self.offer(&mut shares, oldest, &leaving, layout.before_ms)?;
        self.offer(&mut shares, &reserve, &reserved, layout.before_ms)?;
        let allotment = shares.allot(self.records_max * self.least_cost());

        for (reader, tokens) in readers.iter().zip(&allotment.turned_away) {
            if is_any_newest(tokens, &reserve, &partitions)? {
                self.note_loss(&reader.binding);
            }
        }
        for token in reserved.into_iter().filter(|token| !allotment.kept.contains(token)) {
            tables::remove(&mut reserve, token)?;
        }
        drop(reserve);
        copy_to_reserve(txn, oldest, &leaving, &allotment.kept)
    }

    /// The fewest bytes that a record is charged. With this minimum, records that fit the reserve's
    /// limit in bytes also fit its limit on the count.
    fn least_cost(&self) -> u64 {
        self.bytes_max / self.records_max.max(1)
    }

    fn offer(
        &self,
        shares: &mut Shares<'_>,
        partition: &PartitionMut<'_>,
        tokens: &[u64],
        before_ms: u64,
    ) -> Result<(), redb::Error> {
        for &token in tokens.iter().rev() {
            let Some(row) = partition.records.get(token)? else { continue };
            let record = codec::decode_record(row.value()).map_err(damaged)?;
            if record.ended_at_ms < before_ms {
                break;
            }
            let bytes = PAGE_SLACK * (row.value().len() as u64 + INDEX_BYTES);
            let cost = bytes.max(self.least_cost());
            shares.offer(&record.grant.resource, Candidate { token, cost });
        }
        Ok(())
    }

    fn note_loss(&self, binding: &str) {
        let earlier = self.reserve.losses.lock().insert(binding.to_owned(), runtime::now());
        if earlier.is_none() {
            tracing::warn!(
                binding,
                "the history's reserve has no room for the previous grant of every lock that this \
                 binding covers: see `leasehold attention`"
            );
        }
    }
}

/// The tokens of the `count` records that ended first, in that order.
fn first_tokens(partition: &PartitionMut<'_>, count: u64) -> Result<Vec<u64>, redb::Error> {
    let rows = partition.by_time.iter()?.take(usize::try_from(count).unwrap_or(usize::MAX));
    rows.map(|row| Ok(row?.0.value().1)).collect()
}

fn read(partition: &PartitionMut<'_>, token: u64) -> Result<Option<GrantRecord>, redb::Error> {
    let row = partition.records.get(token)?;
    row.map(|row| codec::decode_record(row.value()).map_err(damaged)).transpose()
}

/// Whether any record with one of these `tokens` is the newest of its lock, so that deleting it
/// loses the lock's previous grant. The records are in the reserve or in the oldest partition.
fn is_any_newest(
    tokens: &[u64],
    reserve: &PartitionMut<'_>,
    partitions: &[PartitionMut<'_>],
) -> Result<bool, redb::Error> {
    for &token in tokens {
        let Some(record) = read(reserve, token)?.or(read(&partitions[0], token)?) else { continue };
        if !has_successor(&record, partitions)? {
            return Ok(true);
        }
    }
    Ok(false)
}

fn has_successor(
    record: &GrantRecord,
    partitions: &[PartitionMut<'_>],
) -> Result<bool, redb::Error> {
    let hash = resource_key(&record.grant.resource);
    let place = |record: &GrantRecord| (record.ended_at_ms, record.grant.token);
    for partition in partitions {
        let mut rows = partition.by_resource.range((hash, 0)..=(hash, u64::MAX))?;
        let Some((key, _)) = rows.next_back().transpose()? else { continue };
        let Some(last) = read(partition, key.value().1)? else { continue };
        if last.grant.resource == record.grant.resource && place(&last) > place(record) {
            return Ok(true);
        }
    }
    Ok(false)
}

fn copy_to_reserve(
    txn: &WriteTransaction,
    source: &PartitionMut<'_>,
    tokens: &[u64],
    kept: &HashSet<u64>,
) -> Result<(), redb::Error> {
    for tokens in tokens.chunks(MOVED_AT_ONCE) {
        let mut records = Vec::new();
        for &token in tokens.iter().filter(|token| kept.contains(token)) {
            records.extend(read(source, token)?.map(Arc::new));
        }
        insert_records(PartitionMut::reserve(txn)?, &records)?;
    }
    Ok(())
}
