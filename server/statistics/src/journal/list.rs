//! Builds the response of `/v1/journal` from the stored entries and the timeline.
//!
//! Only what still goes on is derived: an outage that no leader has ended yet, and the silence of a
//! node that has not come back.

use super::absence;
use super::counts::Others;
use super::coverage::{Coverage, End, Role};
use super::entry::{Entry, Event, NO_LEADER};
use super::filter::{Filter, Found};
use super::fold::{Room, fold};
use super::period::{Grid, Round};
use super::store::View;
use super::timeline::{ClusterEvent, OUTAGE_MS_MIN, Timeline};
use crate::keys::key;
use leasehold_node::JournalFault;
use leasehold_wire::api::{Journal, JournalEntry, JournalKind, RefusalKind, Time, Window};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

/// How many events of one job are listed to show what a flood was.
const EXAMPLES_PER_JOB: usize = 5;
/// This concern is not listed, because the shed requests are.
const ALWAYS_SHED: &str = "always_shed";
/// How many of the newest outages get entries of their own that count the requests they refused.
const OUTAGES_COUNTED: usize = 20;
/// A concern is listed once it has lasted this long.
const LASTING_MS: u64 = JournalEntry::CLUSTER_CALM_MS;

/// The events of a period that are of these `kinds`, or of any kind if that is empty. They are
/// neither sorted nor totalled, which `Journal::merged` does.
pub(crate) fn events(
    view: &View<'_>,
    grid: &Grid,
    round: &Round,
    filter: &Filter,
    kinds: &[JournalKind],
) -> Result<Journal, JournalFault> {
    let is_wanted = |kind: JournalKind| kinds.is_empty() || kinds.contains(&kind);
    let Found { mut entries, is_capped } =
        filter.find(view, grid, filter.has_name(), &is_wanted)?;
    let timeline = with_present(view, round, grid.now_ms);
    let mut outages = timeline.outages();
    let concerns = entries.extract_if(.., |entry| entry.is(JournalKind::Concern)).collect();
    entries.extend(notable(fold(concerns, Room::for_each(usize::MAX)), &outages));
    outages.retain(|time| grid.overlaps(time));
    let listed = if filter.has_name() {
        newest(entries, filter.limit)
    } else {
        let newest = &outages[outages.len().saturating_sub(OUTAGES_COUNTED)..];
        examples(entries, filter.limit, kinds, newest)
    };

    let mut journal = Journal::new(Time(grid.from_ms), Time(grid.to_ms), Time(grid.kept_since_ms));
    let of_period = timeline.events().iter().filter(|event| event.touches(&grid.row_times_ms()));
    let standing = of_period.filter(|event| !view.contents.coverage.refutes(event));
    let mut of_cluster = Vec::from_iter(standing.filter_map(ClusterEvent::to_api));
    // An outage hits everybody, so no filter by name hides it.
    of_cluster.retain(|it| it.kind == JournalKind::Outage || filter.is_of_cluster());
    for alike in of_cluster.chunk_by(|one, next| one.kind == next.kind) {
        let is_trouble = matches!(alike[0].kind, JournalKind::Outage | JournalKind::Crash);
        let limit = if is_trouble { filter.limit } else { Window::CHANGES_MAX };
        journal.entries.extend(newest_entries(alike.to_vec(), limit));
    }
    journal.entries.retain(|entry| is_wanted(entry.kind));
    journal.entries.extend(listed.into_iter().map(Entry::into_api));
    for entry in &mut journal.entries {
        let goes_on = entry.kind == JournalKind::Outage && entry.until.0 == grid.now_ms;
        if goes_on && entry.reason.is_none() && may_be_cut_off(&view.contents.coverage, round) {
            entry.reason = Some("unconfirmed".to_owned());
        }
        entry.at_least |= entry.kind == JournalKind::Concern && reaches_edge(entry, grid);
    }
    journal.outage_starts = outages.iter().map(|time| Time(time.start)).collect();
    journal.capped = is_capped;
    journal.gaps.clone_from(&grid.gaps);
    journal.missing_nodes.clone_from(&round.missing_nodes);
    Ok(journal)
}

/// The timeline, with the outage that goes on and the nodes whose next segment is overdue.
fn with_present(view: &View<'_>, round: &Round, now_ms: u64) -> Timeline {
    let silences = round.silent_nodes.iter().filter_map(|id| view.contents.coverage.silence(*id));
    let mut present = Vec::from_iter(silences.filter(|event| event.time_ms.end <= now_ms));
    if round.drafts.iter().all(|draft| draft.span.role == Role::Leaderless)
        && let Some(last) = round.absences.iter().max_by_key(|absence| absence.time_ms.start)
    {
        let is_complete = round.missing_nodes.is_empty();
        present.extend(absence::outage(&round.absences, last, now_ms, is_complete));
    }
    let mut timeline = view.contents.timeline.clone();
    timeline.add(&present);
    timeline
}

/// Whether a majority of the members does not answer and is not known to have stopped. It could be
/// serving without this node.
fn may_be_cut_off(coverage: &Coverage, round: &Round) -> bool {
    let may_run = |id: &&u64| coverage.last_of(**id).is_none_or(|it| it.end != Some(End::Shutdown));
    let members = round.nodes.len() + round.missing_nodes.len();
    2 * round.missing_nodes.iter().filter(may_run).count() > members
}

/// Selects the spells of concerns that are worth listing: those that have lasted a few seconds, and
/// do not repeat an outage or a refusal. If several nodes had the same concern at the same time,
/// their spells are merged into one, with the text that was reported last.
fn notable(mut spells: Vec<Entry>, outages: &[Range<u64>]) -> Vec<Entry> {
    spells.retain(|spell| {
        let overlaps = |time: &Range<u64>| time.start <= spell.until_ms && spell.at_ms <= time.end;
        let is_outage = spell.event.reason() == NO_LEADER && outages.iter().any(overlaps);
        let has_lasted = spell.until_ms.saturating_sub(spell.at_ms) >= LASTING_MS;
        has_lasted && !is_outage && spell.event.reason() != ALWAYS_SHED
    });
    let is_of_node =
        |spell: &mut Entry| matches!(spell.event, Event::Concern { node: Some(_), .. });
    let mut of_nodes = Vec::from_iter(spells.extract_if(.., is_of_node));
    let subject = |spell: &Entry| key((spell.event.cause(), spell.domain(), &spell.names));
    of_nodes.sort_by_cached_key(|spell| (subject(spell), spell.at_ms));
    of_nodes.dedup_by(|copy, first| {
        let is_copy = subject(copy) == subject(first) && copy.at_ms <= first.until_ms;
        if is_copy && let Event::Concern { node, .. } = &mut first.event {
            *node = None;
            if copy.until_ms > first.until_ms {
                first.until_ms = copy.until_ms;
                first.detail = std::mem::take(&mut copy.detail);
            }
        }
        is_copy
    });
    [spells, of_nodes].concat()
}

/// Whether a concern may go on beyond the period, where its other sightings have not been read.
fn reaches_edge(concern: &JournalEntry, grid: &Grid) -> bool {
    concern.at.0 < grid.from_ms + LASTING_MS || grid.to_ms < concern.until.0 + LASTING_MS
}

/// Keeps the newest `limit` of the `entries`, and adds one entry that counts the older ones. The
/// entries must be single events of one kind.
#[must_use]
pub fn newest_entries(mut entries: Vec<JournalEntry>, limit: usize) -> Vec<JournalEntry> {
    entries.sort_by_key(|entry| Reverse(entry.at));
    let older = entries.split_off(limit.min(entries.len()));
    if let (Some(last), Some(first)) = (older.first(), older.last()) {
        let mut others = JournalEntry::new(last.kind, first.at);
        others.until = last.until;
        others.others = true;
        others.scattered = true;
        others.count = older.len() as u64;
        entries.push(others);
    }
    entries
}

/// Folds the events for a reader that asks for no particular name: a few examples of each job, and
/// counts of the rest. `outages` are the times whose refusals are counted separately.
fn examples(
    mut entries: Vec<Entry>,
    limit: usize,
    kinds: &[JournalKind],
    outages: &[Range<u64>],
) -> Vec<Entry> {
    // An outage refuses every client, and all their names would bury the outage in a list of all
    // kinds. So those refusals are only counted.
    let is_nameless = |entry: &mut Entry| {
        kinds.is_empty()
            && matches!(entry.event, Event::Refusal { kind: RefusalKind::Unavailable, .. })
    };
    let mut by_outage = Vec::from_iter(outages.iter().map(|_| Others::of_one_spell()));
    let mut beside_outages = Vec::new();
    for refusal in entries.extract_if(.., is_nameless) {
        // A node samples its role once a second, so an outage's refusals can lie just before or
        // after its recorded time.
        let encloses = |outage: &Range<u64>| {
            outage.start <= refusal.at_ms.saturating_add(OUTAGE_MS_MIN)
                && refusal.until_ms <= outage.end.saturating_add(OUTAGE_MS_MIN)
        };
        match outages.iter().position(encloses) {
            Some(outage) => by_outage[outage].count(&refusal),
            None => beside_outages.push(refusal),
        }
    }
    let room = Room { repeats: 1, per_job: EXAMPLES_PER_JOB, ..Room::for_each(limit) };
    // Concerns are folded apart, so that other events cannot take their room. A concern that is
    // only counted loses its text, and then says nothing.
    let (concerns, events) = entries.into_iter().partition(|entry| entry.is(JournalKind::Concern));
    let mut listed = [fold(events, room), fold(concerns, room)].concat();
    listed.extend(by_outage.into_iter().flat_map(|counts| counts.entries));
    listed.extend(fold(beside_outages, Room::for_each(0)));
    listed
}

/// Folds the events for a reader that asks about one lock, client or search text. It lists the
/// newest `limit` events, and counts the older ones. The kinds are picked round robin, so that many
/// refusals cannot hide one timeout.
fn newest(entries: Vec<Entry>, limit: usize) -> Vec<Entry> {
    let mut entries = fold(entries, Room::for_each(usize::MAX));
    entries.sort_by_key(|entry| Reverse(entry.until_ms));
    let mut taken: BTreeMap<JournalKind, usize> = BTreeMap::new();
    let with_turn = |entry: Entry| {
        let turn = taken.entry(entry.event.kind()).or_default();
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
