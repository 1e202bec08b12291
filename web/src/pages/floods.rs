//! The journal lists a flood as a few examples and a count of the rest. A page gives it one row.

use leasehold_util::name_form::{common_name, hash_form};
use leasehold_wire::api::{JournalEntry, JournalKind};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Newest first, with the same sum of counts. A rare job amid a flood keeps its own row.
pub(super) fn folded(entries: &[JournalEntry]) -> Vec<JournalEntry> {
    // An operator needs the name of each stale holder.
    let is_rest = |it: &JournalEntry| {
        it.others
            && it.domain.is_some()
            && !matches!(it.kind, JournalKind::StaleHolder | JournalKind::Concern)
    };
    let (rests, mut rows): (Vec<_>, Vec<_>) = entries.iter().cloned().partition(is_rest);
    for rest in rests {
        let row = match main_example(&rows, &rest) {
            Some(main) => {
                let examples =
                    rows.extract_if(.., |it| is_same_cause(it, &rest) && job(it) == job(&main));
                examples.fold(named_like(&main, &rest), absorb)
            }
            None => rest,
        };
        rows.push(row);
    }
    rows.sort_by_key(|row| Reverse(row.at));
    rows
}

/// The longest wait of the job with the most events. A single example says nothing of the rest.
fn main_example(rows: &[JournalEntry], rest: &JournalEntry) -> Option<JournalEntry> {
    let mut jobs: BTreeMap<_, Vec<&JournalEntry>> = BTreeMap::new();
    for example in rows.iter().filter(|it| is_same_cause(it, rest)) {
        jobs.entry(job(example)).or_default().push(example);
    }
    let repeated = jobs.into_values().filter(|examples| examples.len() > 1);
    let main = repeated.max_by_key(|examples| examples.iter().map(|it| it.count).sum::<u64>())?;
    main.into_iter().max_by_key(|it| it.waited_ms).cloned()
}

fn is_same_cause(one: &JournalEntry, other: &JournalEntry) -> bool {
    (one.kind, &one.reason, &one.domain) == (other.kind, &other.reason, &other.domain)
}

/// Equal for entries whose locks and clients differ only in numbers and ids.
fn job(entry: &JournalEntry) -> ([Option<u64>; 2], Option<&str>, Option<&str>) {
    let forms = [&entry.resource, &entry.client_id].map(|name| name.as_deref().map(hash_form));
    (forms, entry.binding.as_deref(), entry.principal.as_deref())
}

/// The rest of a flood, with the names and words of an example.
fn named_like(example: &JournalEntry, rest: &JournalEntry) -> JournalEntry {
    let mut row = example.clone();
    row.others = true;
    row.count = 0;
    row.token = None;
    absorb(row, rest.clone())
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
