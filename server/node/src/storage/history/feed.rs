//! Reads the *feed*: the ended grants and the audit records together, oldest first.
//!
//! The order is by stamp, and within one stamp by [`Place`]. A later log entry can add a record to
//! the newest stamp, and that record may sort before one that is there already. So the feed ends
//! before the newest stamp. All earlier stamps are final, and equal on every node, so a cursor
//! needs no stored state.

use super::merge::{Merged, Order};
use super::pending::estimate_bytes;
use super::read::{record_in, unreadable};
use super::tables::{Key, View};
use super::{Audited, History};
use crate::codec;
use crate::storage::fatal::{AnyError, StorageFault};
use leasehold_core::outcome::GrantRecord;
use redb::ReadableTable;
use std::fmt;
use std::sync::Arc;

/// The most audit records on a page. Each may have a rule of 10 KiB.
const AUDITS_MAX: usize = 64;
/// A page ends when its grants have this many bytes. JSON can make them six times as many, and a
/// client reads no response above 32 MiB.
const PAGE_BYTES: u64 = 2 << 20;

/// A position among the records of one stamp.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Place {
    /// At the audit record with this revision.
    Audit(u64),
    /// At the grant with this token.
    Grant(u64),
    /// After all records. The revision at which this was read tells a cursor of another cluster.
    End(u64),
}

/// A position in the feed. Cursors have the same order as their texts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct FeedCursor {
    pub(crate) at_ms: u64,
    pub(crate) place: Place,
    /// The end of the gap that this position lies in, or 0. The reader has been told of that gap.
    pub(crate) gap_until_ms: u64,
    /// The first bits of the id of the cluster that made the cursor. A restore changes that id.
    pub(crate) cluster: u32,
}

impl FeedCursor {
    /// The position before all records.
    pub const START: Self = Self { at_ms: 0, place: Place::Audit(0), gap_until_ms: 0, cluster: 0 };

    /// Reads what [`fmt::Display`] writes.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let mut numbers = text.split('-').map(|part| part.parse().ok());
        let (at_ms, kind, id) = (numbers.next()??, numbers.next()??, numbers.next()??);
        let place = [Place::Audit, Place::Grant, Place::End].get(kind as usize)?(id);
        let (gap_until_ms, cluster) = (numbers.next()??, numbers.next()??.try_into().ok()?);
        let cursor = Self { at_ms, place, gap_until_ms, cluster };
        // A cursor that has lost some digits must not pass for an earlier one.
        (cursor.to_string() == text).then_some(cursor)
    }

    /// The cursor at a later position.
    pub(crate) fn moved_to(self, at_ms: u64, place: Place) -> Self {
        let gap_until_ms = if at_ms <= self.gap_until_ms { self.gap_until_ms } else { 0 };
        Self { at_ms, place, gap_until_ms, ..self }
    }

    /// The first key of the index by time that comes after this position.
    fn next_key(self) -> Key {
        match self.place {
            Place::Audit(_) => (self.at_ms, 0),
            Place::Grant(token) => (self.at_ms, token + 1),
            Place::End(_) => (self.at_ms + 1, 0),
        }
    }
}

impl fmt::Display for FeedCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (kind, id) = match self.place {
            Place::Audit(revision) => (0, revision),
            Place::Grant(token) => (1, token),
            Place::End(revision) => (2, revision),
        };
        let Self { at_ms, gap_until_ms, cluster, .. } = self;
        write!(f, "{at_ms:014}-{kind}-{id:019}-{gap_until_ms:014}-{cluster:010}")
    }
}

/// A record of the feed.
#[derive(Debug, Clone)]
pub(crate) enum Record {
    Audit(Audited),
    Grant(Arc<GrantRecord>),
}

impl Record {
    pub(crate) fn position(&self) -> (u64, Place) {
        match self {
            Self::Audit(audited) => (audited.at_ms, Place::Audit(audited.revision)),
            Self::Grant(record) => (record.ended_at_ms, Place::Grant(record.grant.token.0)),
        }
    }
}

/// Consecutive records of the feed.
#[derive(Debug)]
pub(crate) struct Stretch {
    pub(crate) records: Vec<Record>,
    /// Whether no further record has a stamp that was asked for.
    pub(crate) is_last: bool,
    /// Records up to this stamp may be missing.
    pub(crate) lost_until_ms: u64,
}

impl History {
    /// Up to `limit` records after a cursor whose stamps are below `end_ms`. Blocks the calling
    /// thread.
    pub(crate) fn feed(
        &self,
        after: FeedCursor,
        end_ms: u64,
        limit: usize,
    ) -> Result<Stretch, StorageFault> {
        let first_revision = match after.place {
            // The revision alone would do, except for a cursor from before a restore.
            Place::Audit(revision) => {
                self.audit_boundary(|at_ms| at_ms >= after.at_ms)?.max(revision + 1)
            }
            _ => self.audit_boundary(|at_ms| at_ms > after.at_ms)?,
        };
        let mut records = self.audits_from(first_revision).map_err(unreadable)?;
        records.retain(|record| record.position().0 < end_ms);
        // Beyond the last audit record that was read, there may be others.
        let last_audit = records.get(AUDITS_MAX - 1).map(Record::position);
        let keys_end = (last_audit.map_or(end_ms, |(at_ms, _)| at_ms), 0);

        // Grants beyond the age limit are hidden, although they may still be stored.
        let (first, young) = (after.next_key(), (self.core.pending.before_ms(), 0));
        let skips_hidden = !self.ended_within(first..young, 1).map_err(unreadable)?.is_empty();
        let grants = self.ended_within(first.max(young)..keys_end, limit + 1);
        records.extend(grants.map_err(unreadable)?);
        records.sort_by_key(Record::position);
        let mut bytes = 0;
        let fitting = records.iter().take(limit).take_while(|record| {
            if let Record::Grant(grant) = record {
                bytes += estimate_bytes(grant);
            }
            bytes <= PAGE_BYTES
        });
        let count = fitting.count();
        let is_last = count == records.len() && last_audit.is_none();
        records.truncate(count);

        // Read the losses last, so that they cover whatever was deleted during the reads above.
        let view = self.view();
        let hidden_until_ms = if skips_hidden { young.0 - 1 } else { 0 };
        let lost_until_ms = view.dropped_ms.max(view.audit_dropped_ms).max(hidden_until_ms);
        Ok(Stretch { records, is_last, lost_until_ms })
    }

    /// The first `AUDITS_MAX` audit records from a revision on.
    fn audits_from(&self, revision: u64) -> Result<Vec<Record>, AnyError> {
        // A record leaves memory only after it has been written, so in this order none is missed.
        let mut records: Vec<_> = {
            let tail = self.core.pending.tail();
            let unwritten = tail.audits.iter().filter(|audited| audited.revision >= revision);
            unwritten.take(AUDITS_MAX).cloned().map(Record::Audit).collect()
        };
        if let Some(rows) = &self.view().audit {
            for row in rows.range(revision..)?.take(AUDITS_MAX) {
                let (key, value) = row?;
                let (at_ms, record) = codec::decode_audit(value.value())?;
                let record = Arc::new(record);
                records.push(Record::Audit(Audited { revision: key.value(), at_ms, record }));
            }
        }
        Ok(first_of(records, AUDITS_MAX))
    }

    /// The first `limit` grants with these keys in the index by time.
    fn ended_within(
        &self,
        keys: std::ops::Range<Key>,
        limit: usize,
    ) -> Result<Vec<Record>, AnyError> {
        if keys.is_empty() {
            return Ok(Vec::new());
        }
        let (mut records, older) = self.core.pending.read(|generation| {
            let all = generation.records();
            let later = &all[all.partition_point(|record| record.ended_at_ms < keys.start.0)..];
            // Within a stamp, these are not in the order of their tokens. So take whole stamps.
            let mut found = Vec::new();
            for stamp in later.chunk_by(|a, b| a.ended_at_ms == b.ended_at_ms) {
                if found.len() >= limit || stamp[0].ended_at_ms > keys.end.0 {
                    break;
                }
                let within = stamp.iter().filter(|it| keys.contains(&key_of(it)));
                found.extend(within.cloned().map(Record::Grant));
            }
            found
        });
        records.extend(older.into_iter().flatten());
        records.extend(stored_within(&self.view(), keys, limit)?);
        Ok(first_of(records, limit))
    }
}

fn key_of(record: &GrantRecord) -> Key {
    (record.ended_at_ms, record.grant.token.0)
}

fn stored_within(
    view: &View,
    keys: std::ops::Range<Key>,
    limit: usize,
) -> Result<Vec<Record>, AnyError> {
    let ranges = view.partitions.iter().map(|it| Ok((it, it.by_time.range(keys.clone())?)));
    let mut rows = Merged::new(Order::Ascending, ranges)?;
    let mut records = Vec::new();
    while records.len() < limit
        && let Some((partition, key, ())) = rows.next()?
    {
        // A grant ends twice if the log has lost its first end. The second record then replaces the
        // first, whose key stays in the index.
        let record = record_in(partition, key.1)?.filter(|record| key_of(record) == key);
        records.extend(record.map(Arc::new).map(Record::Grant));
    }
    Ok(records)
}

/// The first `limit` of some records. One that is being written is there twice.
fn first_of(mut records: Vec<Record>, limit: usize) -> Vec<Record> {
    records.sort_by_key(Record::position);
    records.dedup_by_key(|record| record.position());
    records.truncate(limit);
    records
}
