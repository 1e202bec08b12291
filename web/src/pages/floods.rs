//! Folds each flood of similar events in the journal, the week of events that every node keeps,
//! into one row.
//!
//! So that a flood does not push out rare events, the journal keeps only a few of its events as
//! *examples*, and adds one *counting entry* for the rest. If all counted events belong to one
//! *job*, which means that their locks and clients differ only in numbers and ids, that entry has
//! patterns such as `report-*` in place of names. Shown as they are, the examples and the count
//! would look like separate troubles, so this file adds the examples to their counting entry.

use super::entries;
use leasehold_util::name_form::{common_name, hash_form};
use leasehold_wire::api::{Journal, JournalEntry};
use std::cmp::Reverse;

/// Returns the folded rows, newest first. Their counts have the same sum as those of the entries.
///
/// A counting entry absorbs the entries with the same job and cause that are near to it in time. A
/// counting entry without patterns is left as it is.
pub(super) fn folded(journal: &Journal) -> Vec<JournalEntry> {
    let is_of_job = |entry: &JournalEntry| entry.resource_pattern.is_some();
    let (counts, examples): (Vec<_>, Vec<_>) = journal.entries.iter().cloned().partition(is_of_job);
    let mut rows = Vec::from_iter(examples.into_iter().map(|row| (job_of(&row), row)));
    for mut count in counts {
        count.resource = count.resource_pattern.take();
        count.client_id = count.client_pattern.take();
        let job = job_of(&count);
        while let Some(index) = rows.iter().position(|(of_row, row)| {
            *of_row == job && entries::is_near(journal, count.at..count.until, row)
        }) {
            count = absorb(count, rows.remove(index).1);
        }
        rows.push((job, count));
    }
    let mut rows = Vec::from_iter(rows.into_iter().map(|(_, row)| row));
    rows.sort_by_key(|row| Reverse(row.at));
    rows
}

/// What the entries of one flood share: their cause, and their names apart from numbers and ids.
fn job_of(entry: &JournalEntry) -> impl PartialEq + use<> {
    let forms = [&entry.resource, &entry.client_id].map(|name| name.as_deref().map(hash_form));
    let JournalEntry { kind, operation, reason, domain, binding, .. } = entry.clone();
    (forms, kind, operation, reason, domain, binding)
}

/// Adds the events of `other` to `row`. Where their names differ, the result has a `*`.
fn absorb(mut row: JournalEntry, other: JournalEntry) -> JournalEntry {
    row.count = row.count.saturating_add(other.count);
    row.at = row.at.min(other.at);
    row.until = row.until.max(other.until);
    row.waited_ms = row.waited_ms.max(other.waited_ms);
    row.held_ms = row.held_ms.max(other.held_ms);
    row.late_ms = row.late_ms.max(other.late_ms);
    for names in [(&mut row.resource, other.resource), (&mut row.client_id, other.client_id)] {
        if let (Some(own), Some(name)) = names {
            *own = common_name(own, &name);
        }
    }
    row
}
