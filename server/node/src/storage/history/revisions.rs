//! Reads changes and audit records by their *revision*, the sequence number of a change to the lock
//! table.
//!
//! A *watcher* is a client's subscription to the changes. The newest changes are kept in memory, in
//! the `Tail`, and the file stores changes in blocks of consecutive revisions.
//!
//! An up-to-date watcher reads from memory, a lagging one from the file. A watcher behind the
//! oldest retained change gets a gap.

use super::History;
use super::read::unreadable;
use crate::change::Change;
use crate::codec;
use crate::runtime::dates::date_of;
use crate::storage::fatal::{AnyError, StorageFault};
use leasehold_core::command::{Action, BindingChange};
use leasehold_core::outcome::AuditRecord;
use redb::ReadableTable;
use std::collections::VecDeque;
use std::ops::{Range, RangeInclusive};
use std::sync::Arc;

/// The most changes in one block of the file. A reader always decodes a whole block.
pub(super) const BLOCK: usize = 256;
/// How many audit records are read from the file at a time. Most periods that a caller asks for
/// have fewer, so one read is usually enough.
const AUDIT_BATCH: usize = 64;
/// A page of the audit log ends once the targets and settings of its records add up to this many
/// bytes. The target of a binding's record may contain a rule of 10 KiB, so a limit on the count
/// alone would not bound the page's memory.
const AUDIT_PAGE_BYTES: usize = 1 << 20;

/// An audit record with its revision and time.
#[derive(Debug, Clone)]
pub(crate) struct Audited {
    pub(crate) revision: u64,
    pub(crate) at_ms: u64,
    pub(crate) record: Arc<AuditRecord>,
}

impl Audited {
    /// Removes what can be large: the settings, and a binding's rule.
    fn shorten(&mut self) {
        let order = &mut Arc::make_mut(&mut self.record).order;
        order.settings = None;
        if let Action::ChangeCatalog { action, target } = &mut order.action
            && let Some(change) = BindingChange::read(action, target)
        {
            *target = change.without_rule().into();
        }
    }
}

/// The newest changes, one batch per log entry, and the unwritten audit records.
#[derive(Default)]
pub(super) struct Tail {
    batches: VecDeque<Arc<[Change]>>,
    len: usize,
    pub(super) audits: VecDeque<Audited>,
}

impl Tail {
    pub(super) fn push(&mut self, changes: &Arc<[Change]>, audits: &[Audited]) {
        self.len += changes.len();
        self.batches.push_back(Arc::clone(changes));
        self.audits.extend(audits.iter().cloned());
    }

    /// Frees memory now that the file has everything up to revision `upto`. About the newest `kept`
    /// changes stay in memory anyway, so that a watcher that lags a little need not read the file.
    pub(super) fn mark_written(&mut self, upto: u64, kept: usize) {
        while self.len > kept
            && let Some(front) = self.batches.front()
            && front.last().is_none_or(|last| last.revision <= upto)
        {
            self.len -= front.len();
            self.batches.pop_front();
        }
        while self.audits.front().is_some_and(|audited| audited.revision <= upto) {
            self.audits.pop_front();
        }
    }

    fn first(&self) -> Option<u64> {
        self.batches.front().and_then(|batch| batch.first()).map(|change| change.revision)
    }

    /// Up to `limit` consecutive changes after revision `after`. `None` if the first of them is not
    /// in memory, so that the caller must read the file.
    fn after(&self, after: u64, limit: usize) -> Option<Vec<Change>> {
        if self.first()? > after + 1 {
            return None;
        }
        let skip = |batch: &Arc<[Change]>| batch.last().is_none_or(|c| c.revision <= after);
        let from = self.batches.partition_point(skip);
        let rest = self.batches.range(from..).flat_map(|batch| batch.iter());
        let mut changes: Vec<Change> = Vec::new();
        for change in rest.filter(|change| change.revision > after).take(limit) {
            // Stop at a gap in the revisions, which an installed snapshot can leave.
            if changes.last().is_some_and(|last| last.revision + 1 != change.revision) {
                break;
            }
            changes.push(change.clone());
        }
        match changes.first() {
            Some(first) if first.revision != after + 1 => None,
            _ => Some(changes),
        }
    }

    /// The lowest revision in memory above `after`, even if revisions in between are missing.
    fn next_after(&self, after: u64) -> Option<u64> {
        let mut all = self.batches.iter().flat_map(|batch| batch.iter());
        all.find(|change| change.revision > after).map(|change| change.revision)
    }
}

/// What a watcher gets when it asks for the changes after a revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Next {
    /// Consecutive changes. Empty if there are no newer ones.
    Changes(Vec<Change>),
    /// The changes that come next have been deleted, so the watcher must skip them.
    Gap {
        /// The last missing revision.
        to: u64,
    },
}

impl History {
    /// Up to `limit` changes after `after` from memory; `None` if they are not there.
    pub(crate) fn recent(&self, after: u64, limit: usize) -> Option<Vec<Change>> {
        self.core.pending.tail().after(after, limit)
    }

    /// Reads up to `limit` changes after revision `after`, or reports a gap if they are no longer
    /// retained. Blocks the calling thread.
    ///
    /// `newest` is a revision that the caller has seen applied. If it is above `after` and no later
    /// change is found, that is a gap too.
    pub(crate) fn changes(
        &self,
        after: u64,
        newest: u64,
        limit: usize,
    ) -> Result<Next, StorageFault> {
        // Look in memory before the file. A change leaves memory only after it has been written, so
        // in this order none is missed.
        if let Some(changes) = self.recent(after, limit) {
            return Ok(Next::Changes(changes));
        }
        let kept = self.read_changes(after, limit).map_err(unreadable)?;
        if kept.first().is_some_and(|change| change.revision == after + 1) {
            return Ok(Next::Changes(kept));
        }
        let next = kept.first().map(|change| change.revision);
        match next.or_else(|| self.core.pending.tail().next_after(after)) {
            Some(next) if next == after + 1 => {
                Ok(Next::Changes(self.recent(after, limit).unwrap_or_default()))
            }
            Some(next) => Ok(Next::Gap { to: next - 1 }),
            None if newest > after => Ok(Next::Gap { to: newest }),
            None => Ok(Next::Changes(Vec::new())),
        }
    }

    /// Reads consecutive changes after `after` from the file.
    fn read_changes(&self, after: u64, limit: usize) -> Result<Vec<Change>, AnyError> {
        let view = self.view();
        let mut kept: Vec<Change> = Vec::new();
        let Some(blocks) = &view.changes else { return Ok(kept) };
        let first = blocks.range(..=after + 1)?.next_back().transpose()?;
        let start = first.map_or(0, |(key, _)| key.value());
        for block in blocks.range(start..)? {
            let (key, value) = block?;
            for change in codec::decode_changes(key.value(), value.value())? {
                let follows = kept.last().is_none_or(|last| last.revision + 1 == change.revision);
                if kept.len() == limit || !follows {
                    return Ok(kept);
                }
                if change.revision > after {
                    kept.push(change);
                }
            }
        }
        Ok(kept)
    }

    /// The oldest retained revision.
    pub(crate) fn oldest_change(&self) -> Result<Option<u64>, StorageFault> {
        let in_memory = self.core.pending.tail().first();
        let view = self.view();
        let Some(blocks) = &view.changes else { return Ok(in_memory) };
        let first = redb::ReadableTable::first(blocks).map_err(|cause| unreadable(cause.into()))?;
        Ok(first.map(|(key, _)| key.value()).or(in_memory))
    }

    /// Audit records below revision `before`, newest first. Blocks the calling thread.
    pub(crate) fn audit(
        &self,
        before: Option<u64>,
        limit: usize,
    ) -> Result<Vec<Audited>, StorageFault> {
        let before = before.unwrap_or(u64::MAX);
        let mut found: Vec<Audited> = {
            let tail = self.core.pending.tail();
            tail.audits.iter().filter(|audited| audited.revision < before).cloned().collect()
        };
        found.extend(self.read_audits(before, limit).map_err(unreadable)?);
        found.sort_by_key(|audited| std::cmp::Reverse(audited.revision));
        found.dedup_by_key(|audited| audited.revision);
        found.truncate(limit);
        Ok(found)
    }

    /// Returns up to `limit` audit records within `stamps` and below revision `before`, newest
    /// first, and whether more follow. The page also ends at `AUDIT_PAGE_BYTES`. Blocks the calling
    /// thread.
    pub(crate) fn audit_page(
        &self,
        stamps: &RangeInclusive<u64>,
        before: Option<u64>,
        limit: usize,
    ) -> Result<(Vec<Audited>, bool), StorageFault> {
        let (mut found, mut bytes) = (Vec::new(), 0);
        let end = self.audit_boundary(|at_ms| at_ms > *stamps.end())?;
        let mut before = before.map_or(end, |before| before.min(end));
        loop {
            let mut batch = self.audit(Some(before), AUDIT_BATCH)?;
            batch.retain(|audited| stamps.contains(&audited.at_ms));
            let Some(oldest) = batch.last() else { return Ok((found, false)) };
            before = oldest.revision;
            for audited in batch {
                if found.len() == limit || bytes >= AUDIT_PAGE_BYTES {
                    return Ok((found, true));
                }
                if let Action::ChangeCatalog { target, .. } = &audited.record.order.action {
                    bytes += target.len();
                }
                bytes += audited.record.order.settings.as_deref().map_or(0, str::len);
                found.push(audited);
            }
        }
    }

    /// Returns up to `limit` audit records whose times on the wall clock lie in `dates_ms`, newest
    /// first. Blocks the calling thread.
    ///
    /// Settings and the rules of bindings are removed, because many of them could fill a node's
    /// memory. The records after the period are skipped by a binary search.
    pub(crate) fn audit_of(
        &self,
        dates_ms: &Range<u64>,
        limit: usize,
    ) -> Result<Vec<Audited>, StorageFault> {
        let mut before = self.audit_boundary(|at_ms| date_of(at_ms) >= dates_ms.end)?;
        let mut found = Vec::new();
        loop {
            let mut page = self.audit(Some(before), AUDIT_BATCH.min(limit - found.len()))?;
            page.retain(|audited| date_of(audited.at_ms) >= dates_ms.start);
            let Some(oldest) = page.last() else { return Ok(found) };
            before = oldest.revision;
            page.iter_mut().for_each(Audited::shorten);
            found.append(&mut page);
        }
    }

    /// Finds by binary search the revision that divides the audit records into early and late ones.
    /// `is_late` is true for the timestamp of every record from this revision on, and false for
    /// every record below it. The search works because timestamps never fall as revisions rise.
    pub(crate) fn audit_boundary(
        &self,
        is_late: impl Fn(u64) -> bool,
    ) -> Result<u64, StorageFault> {
        let mut low = 0;
        let mut high = u64::MAX;
        // Probe the newest record first. If it is not late, as for a period that ends now, the
        // search is over at once.
        let mut probe = high;
        while low < high {
            match self.audit(Some(probe), 1)?.pop() {
                Some(newest) if is_late(newest.at_ms) => high = newest.revision,
                _ => low = probe,
            }
            probe = low + high.saturating_sub(low).div_ceil(2);
        }
        Ok(low)
    }

    fn read_audits(&self, before: u64, limit: usize) -> Result<Vec<Audited>, AnyError> {
        let view = self.view();
        let Some(rows) = &view.audit else { return Ok(Vec::new()) };
        let mut found = Vec::new();
        for row in rows.range(..before)?.rev().take(limit) {
            let (key, value) = row?;
            let (at_ms, record) = codec::decode_audit(value.value())?;
            found.push(Audited { revision: key.value(), at_ms, record: Arc::new(record) });
        }
        Ok(found)
    }
}
