//! The answer of `/v1/journal`: changes, outages and events in one list.

use super::coverage::{Coverage, outside_of};
use super::entry::{Entry, Kind, NO_LEADER};
use super::filter::{Filter, Found};
use super::fold::{Room, SAME_SPELL_MS, fold};
use super::period::{Grid, Round};
use super::row::{Change, Changed};
use super::store::View;
use leasehold_node::JournalFault;
use leasehold_wire::api::{Journal, JournalCount, JournalEntry, JournalKind, RefusalKind, Time};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

/// Leaders are sampled each second, so a shorter time without one may be an ordinary handover.
const OUTAGE_MS_MIN: u64 = 1_500;
/// So many examples show what a flood was.
const EXAMPLES_PER_JOB: usize = 5;

/// The events of a period. Its changes are added later, because the audit knows some of them.
pub(crate) fn events(
    view: &View<'_>,
    grid: &Grid,
    round: &Round,
    filter: &Filter,
    kinds: &[JournalKind],
) -> Result<(Journal, Vec<Change>), JournalFault> {
    let is_wanted = |kind: JournalKind| kinds.is_empty() || kinds.contains(&kind);
    // Outages are derived from concerns, and refusals are listed under several kinds.
    let is_read = |kind| match kind {
        Kind::Concern => true,
        Kind::Refusal(RefusalKind::Contention) => {
            is_wanted(JournalKind::Timeout) || is_wanted(JournalKind::Refusal)
        }
        _ => is_wanted(kind.listed("")),
    };
    let Found { mut entries, changes, is_capped } =
        filter.find(view, grid, filter.has_name(), &is_read)?;
    let outages = take_outages(&mut entries, &view.contents.coverage);
    entries.retain(|entry| is_wanted(entry.kind.listed(&entry.reason)));
    let listed = if filter.has_name() {
        newest(entries, filter.limit)
    } else {
        examples(entries, filter.limit, kinds)
    };

    let mut journal = Journal::new(Time(grid.from_ms), Time(grid.to_ms), Time(grid.kept_since_ms));
    journal.entries.extend(listed.into_iter().map(Entry::into_shape));
    if is_wanted(JournalKind::Outage) {
        let outages = outages.into_iter().map(|time| (None, time)).collect();
        journal.entries.extend(lasting(JournalKind::Outage, outages, filter.limit));
    }
    if is_wanted(JournalKind::Crash) && filter.is_of_cluster() {
        let crashes = view.contents.coverage.crashes(&round.live_runs()).into_iter();
        let crashes =
            crashes.filter(|(_, time)| time.start < grid.to_ms && grid.from_ms < time.end);
        let crashes = crashes.map(|(node, time)| (Some(node), time)).collect();
        journal.entries.extend(lasting(JournalKind::Crash, crashes, filter.limit));
    }
    journal.capped = is_capped;
    journal.gaps.clone_from(&grid.gaps);
    Ok((journal, changes))
}

/// Turns the concerns about a missing leader into outages. Those that stay in `entries` are of nodes
/// that were cut off from a working leader.
fn take_outages(entries: &mut Vec<Entry>, coverage: &Coverage) -> Vec<Range<u64>> {
    let is_leaderless =
        |entry: &mut Entry| entry.kind == Kind::Concern && entry.reason == NO_LEADER;
    let leaderless = entries.extract_if(.., is_leaderless).collect();
    let leaderless = fold(leaderless, Room::for_each(usize::MAX));
    let outages = outages(&leaderless, coverage);
    entries.extend(leaderless.into_iter().filter(|entry| {
        let overlaps =
            |outage: &Range<u64>| outage.start <= entry.until_ms && entry.at_ms <= outage.end;
        entry.until_ms.saturating_sub(entry.at_ms) >= SAME_SPELL_MS && !outages.iter().any(overlaps)
    }));
    outages
}

/// The newest `limit` of these times, each with its node if it has one, and a count of the older.
fn lasting(
    kind: JournalKind,
    mut times: Vec<(Option<u64>, Range<u64>)>,
    limit: usize,
) -> Vec<JournalEntry> {
    times.sort_by_key(|(_, time)| Reverse(time.start));
    let older = times.split_off(limit.min(times.len()));
    let entry = |(node, time): (Option<u64>, Range<u64>)| {
        let mut entry = JournalEntry::new(kind, Time(time.start));
        entry.until = Time(time.end);
        entry.node = node;
        entry
    };
    let mut entries: Vec<_> = times.into_iter().map(entry).collect();
    if let (Some((_, last)), Some((_, first))) = (older.first(), older.last()) {
        let mut others = entry((None, first.start..last.end));
        others.others = true;
        others.count = older.len() as u64;
        entries.push(others);
    }
    entries
}

/// A few events of each job, and counts of the others.
fn examples(mut entries: Vec<Entry>, limit: usize, kinds: &[JournalKind]) -> Vec<Entry> {
    // An outage refuses everybody, and their names would bury it in a list of all kinds.
    let is_by_outage = |entry: &mut Entry| {
        kinds.is_empty() && entry.kind == Kind::Refusal(RefusalKind::Unavailable)
    };
    let unserved = entries.extract_if(.., is_by_outage).collect();
    entries.extend(fold(unserved, Room::for_each(0)));
    fold(entries, Room { repeats: 1, per_job: EXAMPLES_PER_JOB, ..Room::for_each(limit) })
}

/// The story of one name is read from its end. The kinds take turns, so that many refusals hide no
/// timeout. The older events are counted as others.
fn newest(entries: Vec<Entry>, limit: usize) -> Vec<Entry> {
    let mut entries = fold(entries, Room::for_each(usize::MAX));
    entries.sort_by_key(|entry| Reverse(entry.until_ms));
    let mut taken: BTreeMap<JournalKind, usize> = BTreeMap::new();
    let with_turn = |entry: Entry| {
        let turn = taken.entry(entry.kind.listed(&entry.reason)).or_default();
        *turn += 1;
        (*turn, entry)
    };
    let mut turns: Vec<_> = entries.into_iter().map(with_turn).collect();
    turns.sort_by_key(|(turn, _)| *turn);
    let mut entries: Vec<_> = turns.into_iter().map(|(_, entry)| entry).collect();
    let older = entries.split_off(limit.min(entries.len()));
    entries.extend(fold(older, Room::for_each(0)));
    entries
}

/// Adds the changes, sorts the entries, and counts them.
pub(crate) fn finish(
    journal: &mut Journal,
    changes: Vec<Change>,
    filter: &Filter,
    kinds: &[JournalKind],
) {
    journal.entries.extend(changes.into_iter().map(change_entry).filter(|entry| {
        let may_see = entry.kind != JournalKind::Binding || filter.scope.is_whole();
        filter.is_of_cluster() && may_see && (kinds.is_empty() || kinds.contains(&entry.kind))
    }));
    journal.entries.sort_by_key(|entry| Reverse((entry.at, entry.kind)));
    let mut counts: BTreeMap<JournalKind, u64> = BTreeMap::new();
    for entry in &journal.entries {
        let count = counts.entry(entry.kind).or_default();
        *count = count.saturating_add(entry.count);
    }
    journal.counts.extend(counts.into_iter().map(|(kind, count)| JournalCount::new(kind, count)));
    journal.counts.sort_by_key(|row| Reverse(row.count));
}

fn change_entry(Change { at_ms, what }: Change) -> JournalEntry {
    let (kind, node, binding) = match what {
        Changed::Start(node) => (JournalKind::Start, Some(node), None),
        Changed::Stop(node) => (JournalKind::Stop, Some(node), None),
        Changed::Leader(node) => (JournalKind::Leader, Some(node), None),
        Changed::Binding(name) => (JournalKind::Binding, None, Some(name)),
    };
    let mut entry = JournalEntry::new(kind, Time(at_ms));
    entry.node = node;
    entry.binding = binding;
    entry
}

/// The times in which some node saw no leader and no node led, oldest first.
fn outages(leaderless: &[Entry], coverage: &Coverage) -> Vec<Range<u64>> {
    let mut times: Vec<_> = leaderless.iter().map(|entry| entry.at_ms..entry.until_ms).collect();
    times.sort_by_key(|time| time.start);
    times.dedup_by(|later, earlier| {
        let touches = later.start <= earlier.end;
        if touches {
            earlier.end = earlier.end.max(later.end);
        }
        touches
    });
    let led = coverage.led_ms();
    times = times.into_iter().flat_map(|time| outside_of(&led, time)).collect();
    times.retain(|time| time.end.saturating_sub(time.start) >= OUTAGE_MS_MIN);
    times
}
