//! The journal lists a flood as a few examples and a count of the rest. A page gives it one row.

use leasehold_util::name_form::{common_name, hash_form};
use leasehold_wire::api::JournalEntry;
use std::cmp::Reverse;

/// Newest first, with the same sum of counts. A count takes in the examples of its own job and rule.
/// A count that names no job stays a row without names.
pub(super) fn folded(entries: &[JournalEntry]) -> Vec<JournalEntry> {
    let is_of_job = |entry: &JournalEntry| entry.resource_pattern.is_some();
    let (counts, mut rows): (Vec<_>, Vec<_>) = entries.iter().cloned().partition(is_of_job);
    for mut count in counts {
        count.resource = count.resource_pattern.take();
        count.client_id = count.client_pattern.take();
        let examples: Vec<_> = rows.extract_if(.., |row| is_same_job(row, &count)).collect();
        rows.push(examples.into_iter().fold(count, absorb));
    }
    rows.sort_by_key(|row| Reverse(row.at));
    rows
}

/// Whether two entries have one cause, and names that differ only in numbers and ids.
fn is_same_job(one: &JournalEntry, other: &JournalEntry) -> bool {
    let forms = |it: &JournalEntry| {
        [&it.resource, &it.client_id].map(|name| name.as_deref().map(hash_form))
    };
    (one.kind, &one.reason, &one.domain, &one.binding)
        == (other.kind, &other.reason, &other.domain, &other.binding)
        && forms(one) == forms(other)
}

fn absorb(mut row: JournalEntry, other: JournalEntry) -> JournalEntry {
    row.count = row.count.saturating_add(other.count);
    row.at = row.at.min(other.at);
    row.until = row.until.max(other.until);
    if other.waited_ms > row.waited_ms {
        row.waited_ms = other.waited_ms;
        row.behind = other.behind;
    }
    row.held_ms = row.held_ms.max(other.held_ms);
    for names in [(&mut row.resource, other.resource), (&mut row.client_id, other.client_id)] {
        if let (Some(own), Some(name)) = names {
            *own = common_name(own, &name);
        }
    }
    row
}
