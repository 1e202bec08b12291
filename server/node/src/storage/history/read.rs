//! Looks up single records of ended grants, by token or by resource.
//!
//! Each look-up tries the unwritten records in memory before the file, so that it cannot miss a
//! record that is written meanwhile. The file consists of *partitions*, each with the records of
//! one period and its own indexes.
//!
//! A record that ended before `before_ms` has passed the age limit. It may still be stored, but is
//! not returned.

use super::merge::{Merged, Order};
use super::tables::{Partition, resource_key};
use super::{FILE, History};
use crate::codec;
use crate::storage::fatal::{AnyError, StorageFault};
use leasehold_core::command::Mode;
use leasehold_core::outcome::GrantRecord;
use leasehold_core::{ResourceName, Token};
use redb::{ReadableTable, ReadableTableMetadata};
use std::sync::Arc;

/// The most records of one resource that are read in a partition to find the grant that ended last.
/// Only a long run of shared grants reaches this limit, and reading it takes a few milliseconds.
const OVERLAPPING_MAX: usize = 4_096;

impl History {
    /// The record of an ended grant, if it is retained.
    pub(crate) fn by_token(&self, token: Token) -> Result<Option<Arc<GrantRecord>>, StorageFault> {
        let (newer, older) =
            self.core.pending.read(|generation| generation.by_token(token).cloned());
        let record = match newer.or(older.flatten()) {
            Some(record) => Some(record),
            None => self.read_record(token).map_err(unreadable)?,
        };
        Ok(record.filter(|record| record.ended_at_ms >= self.core.pending.before_ms()))
    }

    /// The highest token among a resource's retained records.
    pub(crate) fn last_token_of(
        &self,
        resource: &ResourceName,
        exclusive_only: bool,
    ) -> Result<Option<Token>, StorageFault> {
        let hash = resource_key(resource);
        let before_ms = self.core.pending.before_ms();
        let wanted = |record: &GrantRecord| {
            record.grant.resource == *resource
                && record.ended_at_ms >= before_ms
                && (!exclusive_only || record.grant.mode == Mode::Exclusive)
        };
        let (newer, older) = self.core.pending.read(|generation| {
            let found = generation.by_resource(hash).filter(|record| wanted(record));
            found.map(|record| record.grant.token).max()
        });
        let stored = self.read_last_token(hash, exclusive_only, wanted).map_err(unreadable)?;
        Ok(newer.max(older.flatten()).max(stored))
    }

    /// Like `last_token_of` for exclusive grants, but only if no higher token can be missing.
    ///
    /// Returns `None` if there is no such record, or if it ended in the period from which records
    /// have been deleted or lost, because a later grant may then be missing.
    pub(crate) fn highest_token_of(
        &self,
        resource: &ResourceName,
    ) -> Result<Option<Token>, StorageFault> {
        let Some(token) = self.last_token_of(resource, true)? else { return Ok(None) };
        let lost_until_ms = self.view().dropped_ms;
        let record = self.by_token(token)?;
        Ok(record.filter(|record| record.ended_at_ms > lost_until_ms).map(|_| token))
    }

    /// The retained record of a resource whose grant ended last. With shared grants, that need not
    /// be the one with the highest token.
    pub(crate) fn last_ended_of(
        &self,
        resource: &ResourceName,
    ) -> Result<Option<Arc<GrantRecord>>, StorageFault> {
        let hash = resource_key(resource);
        let (newer, older) = self.core.pending.read(|generation| {
            generation.by_resource(hash).find(|record| record.grant.resource == *resource).cloned()
        });
        let mut record = newer.or(older.flatten());
        for partition in &self.view().partitions {
            if record.is_some() {
                break;
            }
            record = last_ended_in(partition, resource).map_err(unreadable)?.map(Arc::new);
        }
        Ok(record.filter(|record| record.ended_at_ms >= self.core.pending.before_ms()))
    }

    /// How many records the file holds.
    pub(crate) fn len(&self) -> Result<u64, StorageFault> {
        let view = self.view();
        let lens = view.partitions.iter().map(|partition| partition.records.len());
        lens.sum::<Result<u64, _>>().map_err(|cause| unreadable(cause.into()))
    }

    /// How many records are in the history's reserve, the partition that keeps some old records
    /// beyond the limits on count and size.
    pub(crate) fn reserved(&self) -> u64 {
        self.view().reserved
    }

    fn read_record(&self, token: Token) -> Result<Option<Arc<GrantRecord>>, AnyError> {
        for partition in &self.view().partitions {
            if let Some(record) = record_in(partition, token.0)? {
                return Ok(Some(Arc::new(record)));
            }
        }
        Ok(None)
    }

    fn read_last_token(
        &self,
        hash: u64,
        exclusive_only: bool,
        wanted: impl Fn(&GrantRecord) -> bool,
    ) -> Result<Option<Token>, AnyError> {
        let view = self.view();
        let keys = (hash, 0)..=(hash, u64::MAX);
        let ranges = view.partitions.iter().map(|p| Ok((p, p.by_resource.range(keys.clone())?)));
        let mut rows = Merged::new(Order::Descending, ranges)?;
        while let Some((partition, (_, token), exclusive)) = rows.next()? {
            if exclusive_only && !exclusive {
                continue;
            }
            if record_in(partition, token)?.is_some_and(|record| wanted(&record)) {
                return Ok(Some(Token(token)));
            }
        }
        Ok(None)
    }
}

fn last_ended_in(
    partition: &Partition,
    resource: &ResourceName,
) -> Result<Option<GrantRecord>, AnyError> {
    let hash = resource_key(resource);
    let mut last: Option<GrantRecord> = None;
    for row in
        partition.by_resource.range((hash, 0)..=(hash, u64::MAX))?.rev().take(OVERLAPPING_MAX)
    {
        let (_, token) = row?.0.value();
        let Some(record) = record_in(partition, token)?.filter(|it| it.grant.resource == *resource)
        else {
            continue;
        };
        // An exclusive grant begins after all with lower tokens have ended, so those ended earlier.
        let follows_all_earlier = record.grant.mode == Mode::Exclusive;
        if last.as_ref().is_none_or(|last| last.ended_at_ms < record.ended_at_ms) {
            last = Some(record);
        }
        if follows_all_earlier {
            break;
        }
    }
    Ok(last)
}

pub(super) fn record_in(
    partition: &Partition,
    token: u64,
) -> Result<Option<GrantRecord>, AnyError> {
    if !partition.tokens.contains(&token) {
        return Ok(None);
    }
    let Some(bytes) = partition.records.get(token)? else { return Ok(None) };
    #[cfg(test)]
    super::by_name_tests::count(|work| work.decoded += 1);
    Ok(Some(codec::decode_record(bytes.value())?))
}

pub(super) fn unreadable(cause: AnyError) -> StorageFault {
    StorageFault::new(FILE, "read", cause)
}
