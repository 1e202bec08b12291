//! The journal lists a flood as a few examples and a count of the rest. A page gives it one row.

use leasehold_util::name_form::{common_name, hash_form};
use leasehold_wire::api::JournalEntry;
use std::cmp::Reverse;

/// Newest first, with the same sum of counts. A count takes in the examples of its own job, rule and
/// spell. A count that names no job stays a row without names.
pub(super) fn folded(entries: &[JournalEntry]) -> Vec<JournalEntry> {
    let is_of_job = |entry: &JournalEntry| entry.resource_pattern.is_some();
    let (counts, examples): (Vec<_>, Vec<_>) = entries.iter().cloned().partition(is_of_job);
    let mut rows = Vec::from_iter(examples.into_iter().map(|row| (job_of(&row), row)));
    for mut count in counts {
        count.resource = count.resource_pattern.take();
        count.client_id = count.client_pattern.take();
        let job = job_of(&count);
        while let Some(index) = rows.iter().position(|it| it.0 == job && is_near(&it.1, &count)) {
            count = absorb(count, rows.remove(index).1);
        }
        rows.push((job, count));
    }
    let mut rows = Vec::from_iter(rows.into_iter().map(|(_, row)| row));
    rows.sort_by_key(|row| Reverse(row.at));
    rows
}

/// What the entries of one job share: their cause, and their names apart from numbers and ids.
fn job_of(entry: &JournalEntry) -> impl PartialEq + use<> {
    let forms = [&entry.resource, &entry.client_id].map(|name| name.as_deref().map(hash_form));
    let JournalEntry { kind, operation, reason, domain, binding, .. } = entry.clone();
    (forms, kind, operation, reason, domain, binding)
}

/// Whether no calm lies between the two.
fn is_near(one: &JournalEntry, other: &JournalEntry) -> bool {
    one.at.max(other.at).0.saturating_sub(one.until.min(other.until).0) <= JournalEntry::CALM_MS
}

fn absorb(mut row: JournalEntry, other: JournalEntry) -> JournalEntry {
    row.count = row.count.saturating_add(other.count);
    row.at = row.at.min(other.at);
    row.until = row.until.max(other.until);
    row.waited_ms = row.waited_ms.max(other.waited_ms);
    row.held_ms = row.held_ms.max(other.held_ms);
    for names in [(&mut row.resource, other.resource), (&mut row.client_id, other.client_id)] {
        if let (Some(own), Some(name)) = names {
            *own = common_name(own, &name);
        }
    }
    row
}
