//! Builds the response of `/v1/journal`, which lists three things together:
//!
//! - Stored events, such as refusals, expiries and concerns. Frequent ones are *folded*: a few are
//!   listed as examples, and the rest are counted without their names.
//! - Stored changes: the starts, stops and elections of nodes.
//! - Outages (times without a working leader) and crashes. A dead node cannot record those, so they
//!   are mostly derived from the [`Coverage`], which says which times each *run* (one process of a
//!   node) has recorded, and in which role.
//!
//! The [`Grid`] is the period that is asked for, and the [`Round`] says which members have just
//! answered this node. A *spell* is an unbroken stretch of time in which a concern was seen.

use super::counts::Others;
use super::coverage::{Coverage, End, FOLLOWS_ON_MS, OUTAGE_MS_MIN, Span, outside_of};
use super::entry::{Entry, Kind, NO_LEADER, Names, SAME_SPELL_MS, STANDSTILL};
use super::filter::{Filter, Found};
use super::fold::{Room, fold};
use super::pace::Pace;
use super::period::{Grid, Round};
use super::row::{self, Change, Changed};
use super::store::View;
use super::tier::Tier;
use crate::keys::key;
use leasehold_core::Scope;
use leasehold_node::JournalFault;
use leasehold_wire::api::{Journal, JournalEntry, JournalKind, RefusalKind, Time};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// How many events of one job are listed to show what a flood was. A job is the requests whose
/// names differ only in numbers and ids.
const EXAMPLES_PER_JOB: usize = 5;
/// The concerns that are not listed, because they would repeat what is already listed as a refusal
/// or as an outage.
const RESTATING: [&str; 3] = ["shedding", "always_shed", STANDSTILL];
/// How many of the newest outages get entries of their own that count the requests they refused.
const OUTAGES_COUNTED: usize = 20;
/// A cluster that has a leader notes a member's silence within this time of that member's last
/// record, even if the member was idle.
const SILENCE_NOTED_MS: u64 = 120_000;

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
    // One stored kind of refusal can be listed under two kinds, depending on its reason.
    let is_read = |kind| match kind {
        Kind::Refusal(RefusalKind::Contention) => {
            is_wanted(JournalKind::Timeout) || is_wanted(JournalKind::Refusal)
        }
        Kind::Refusal(RefusalKind::Client) => {
            is_wanted(JournalKind::Access) || is_wanted(JournalKind::Refusal)
        }
        _ => is_wanted(kind.listed("")),
    };
    let Found { mut entries, mut changes, is_capped } =
        filter.find(view, grid, filter.has_name(), &is_read)?;
    let concerns = entries.extract_if(.., |entry| entry.kind == Kind::Concern).collect();
    let concerns = fold(concerns, Room::for_each(usize::MAX));

    let mut journal = Journal::new(Time(grid.from_ms), Time(grid.to_ms), Time(grid.kept_since_ms));
    let mut outages = outages(&view.contents.coverage, grid, round);
    if is_wanted(JournalKind::Outage) {
        outages.extend(standstills(view, grid)?);
        join_adjacent(&mut outages);
    }
    outages.retain(|outage| grid.overlaps(&(outage.at.0..outage.until.0)));
    journal.entries = newest_entries(outages, filter.limit);
    for outage in journal.entries.iter_mut().filter(|outage| !outage.others) {
        outage.detail = nodes_down(&view.contents.coverage, round, outage.at.0..outage.until.0);
        outage.at_least = follows_crash(&view.contents.coverage, round, outage.at.0)
            || follows_departure(&view.contents.coverage, outage.at.0);
    }
    let newest_outages = journal.entries.iter().filter(|it| !it.others).take(OUTAGES_COUNTED);
    let outage_times = Vec::from_iter(newest_outages.map(|outage| outage.at.0..outage.until.0));
    if filter.is_of_cluster() {
        let crashes = crashes(view, grid, round)?;
        journal.entries.extend(newest_entries(crashes, filter.limit));
        changes.retain(|change| grid.row_times_ms().contains(&change.at_ms));
        row::tidy(&mut changes);
        journal.entries.extend(changes.iter().filter_map(change_entry));
    }
    journal.entries.retain(|entry| is_wanted(entry.kind));

    entries.extend(notable(concerns, &grid.outages));
    entries.retain(|entry| is_wanted(entry.kind.listed(&entry.reason)));
    let listed = if filter.has_name() {
        newest(entries, filter.limit)
    } else {
        examples(entries, filter.limit, kinds, &outage_times)
    };
    for mut entry in listed.into_iter().map(Entry::into_shape) {
        // A concern's latest lock and client change, so a name finds only a part of its time.
        entry.at_least =
            entry.kind == JournalKind::Concern && (filter.has_name() || reaches_edge(&entry, grid));
        journal.entries.push(entry);
    }
    journal.capped = is_capped;
    journal.gaps.clone_from(&grid.gaps);
    journal.missing_nodes.clone_from(&round.missing_nodes);
    Ok(journal)
}

/// Selects the spells of concerns that are worth listing: those that have lasted a few seconds, and
/// do not repeat an outage or a refusal. If several nodes had the same concern at the same time,
/// their spells are merged into one, with the text that was reported last.
fn notable(mut spells: Vec<Entry>, outages: &[Range<u64>]) -> Vec<Entry> {
    spells.retain(|spell| {
        let overlaps = |time: &Range<u64>| time.start <= spell.until_ms && spell.at_ms <= time.end;
        let is_outage = spell.reason == NO_LEADER && outages.iter().any(overlaps);
        let has_lasted = spell.until_ms.saturating_sub(spell.at_ms) >= SAME_SPELL_MS;
        has_lasted && !is_outage && !RESTATING.contains(&&*spell.reason)
    });
    let subject = |spell: &Entry| key((&spell.reason, &spell.rule, spell.silent_node()));
    spells.sort_by_cached_key(|spell| (subject(spell), spell.at_ms));
    spells.dedup_by(|copy, first| {
        let is_copy = subject(copy) == subject(first) && copy.at_ms <= first.until_ms;
        let is_of_node = matches!(copy.names, Names::Of { node: Some(_), .. });
        if is_copy && is_of_node {
            if copy.until_ms > first.until_ms {
                first.until_ms = copy.until_ms;
                first.detail = std::mem::take(&mut copy.detail);
            }
            first.names = Names::Of { resource: None, client: None, node: first.silent_node() };
        }
        is_copy && is_of_node
    });
    spells
}

/// Whether a concern may go on beyond the period, where its other sightings have not been read.
fn reaches_edge(concern: &JournalEntry, grid: &Grid) -> bool {
    let reaches_start = concern.at.0 < grid.from_ms + SAME_SPELL_MS;
    let reaches_end = grid.to_ms < concern.until.0 + SAME_SPELL_MS;
    reaches_start || reaches_end
}

/// The entries for the times without a leader.
///
/// An outage that still goes on is marked `unconfirmed` if a majority of the members does not
/// answer and is not known to have stopped. That majority could be serving without this node.
fn outages(coverage: &Coverage, grid: &Grid, round: &Round) -> Vec<JournalEntry> {
    let may_run = |node: &&u64| {
        coverage
            .spans()
            .iter()
            .rfind(|span| span.run.node == **node)
            .is_none_or(|it| it.end.is_none())
    };
    let members = round.nodes.len() + round.missing_nodes.len();
    let may_be_cut_off = 2 * round.missing_nodes.iter().filter(may_run).count() > members;
    let entry = |time: &Range<u64>| {
        // A *draft* is the unfinished record of a member that has just answered, and ends at the
        // present. So an outage that reaches its end is not over.
        let goes_on = round.drafts.iter().any(|draft| draft.span.to_ms <= time.end);
        let mut outage = lasting(JournalKind::Outage, time);
        outage.reason = (goes_on && may_be_cut_off).then(|| "unconfirmed".to_owned());
        outage
    };
    grid.outages.iter().map(entry).collect()
}

/// The outages in and around the period in which a leader was frozen or committed nothing. They
/// affect every client, so the reader's filter does not apply.
fn standstills(view: &View<'_>, grid: &Grid) -> Result<Vec<JournalEntry>, JournalFault> {
    // An outage that reaches beyond the period may border on a standstill there.
    let overlapping = || grid.outages.iter().filter(|time| grid.overlaps(time));
    let starts_ms = overlapping().map(|time| time.start.saturating_sub(OUTAGE_MS_MIN));
    let from_ms = starts_ms.fold(grid.from_ms, u64::min);
    let to_ms = overlapping().map(|time| time.end).fold(grid.to_ms, u64::max);
    // A frozen process notes its standstill when it runs again, which may be later still.
    // If that is at the end of a step, the note is in the next step.
    let resumed_ms = view.contents.coverage.resumes_ms(to_ms).unwrap_or(to_ms);
    let resumed_ms = resumed_ms.min(to_ms.saturating_add(Journal::KEPT_MS));
    let mut read = Grid { from_ms, to_ms: resumed_ms + 2 * grid.tier.step_ms(), ..grid.clone() };
    // A leader whose disk has stalled notes that every second, each time with a later end.
    let noted = loop {
        let mut noted = all_concerns(view, &read)?;
        noted.retain(|entry| entry.reason == STANDSTILL);
        let may_go_on = noted.iter().any(|entry| read.to_ms <= entry.until_ms + SAME_SPELL_MS);
        if !may_go_on || grid.now_ms <= read.to_ms {
            break noted;
        }
        read.to_ms += read.to_ms - from_ms;
    };

    let mut outages = Vec::new();
    for spell in fold(noted, Room::for_each(usize::MAX)) {
        let Names::Of { node, .. } = spell.names else { continue };
        // The time without a leader is an outage already, and must not count twice.
        for time in outside_of(&grid.outages, spell.at_ms..spell.until_ms) {
            if time.end - time.start >= OUTAGE_MS_MIN {
                let mut outage = lasting(JournalKind::Outage, &time);
                outage.reason = Some(STANDSTILL.to_owned());
                outage.node = node;
                outages.push(outage);
            }
        }
    }
    Ok(outages)
}

/// Joins a standstill and the time without a leader that borders on it. Clients have seen one
/// outage, so the journal must not count two.
fn join_adjacent(outages: &mut Vec<JournalEntry>) {
    outages.sort_by_key(|outage| outage.at);
    outages.dedup_by(|next, first| {
        let is_adjacent = next.at == first.until;
        if is_adjacent {
            *first = lasting(JournalKind::Outage, &(first.at.0..next.until.0));
            first.reason = next.reason.take().filter(|reason| reason != STANDSTILL);
        }
        is_adjacent
    });
}

/// Whether a node crashed just before an outage that is on record from `start_ms`. The outage may
/// then have begun with the crash, which the other nodes noticed only later, if at all.
fn follows_crash(coverage: &Coverage, round: &Round, start_ms: u64) -> bool {
    let noticed_by_ms = |last: &Span| coverage.latest_end(last) + OUTAGE_MS_MIN;
    let broken_off = coverage.broken_off(&round.live_runs());
    let mut crashed = broken_off.into_iter().filter(|last| last.pace != Pace::Leaving);
    crashed.any(|last| (last.to_ms..=noticed_by_ms(last)).contains(&start_ms))
}

/// Whether a node shut down or froze just before an outage that is on record from `start_ms`. The
/// leader may then have been without a majority since that moment, and have noticed only later.
fn follows_departure(coverage: &Coverage, start_ms: u64) -> bool {
    let stopped = coverage.lasts().filter(|last| last.end == Some(End::Shutdown));
    let freezes_ms = coverage.freezes().map(|(_, time)| time.start);
    let mut left_ms = stopped.map(|last| last.to_ms).chain(freezes_ms);
    left_ms.any(|left_ms| left_ms < start_ms && start_ms <= left_ms + FOLLOWS_ON_MS)
}

/// Names the members that were down or frozen during an outage, and why.
fn nodes_down(coverage: &Coverage, round: &Round, time: Range<u64>) -> Option<String> {
    let live = round.live_runs();
    let mut nodes: BTreeMap<&str, BTreeSet<u64>> = BTreeMap::new();
    for last in coverage.lasts().filter(|it| it.to_ms < time.end && !live.contains(&it.run)) {
        let back_ms = coverage.next_start_ms(last.run);
        let was_down =
            back_ms.map_or(round.missing_nodes.contains(&last.run.node), |ms| ms >= time.start);
        if !was_down || last.end == Some(End::ClockSet) {
            continue;
        }
        let ended_ms = if last.end.is_some() { last.to_ms } else { coverage.latest_end(last) };
        // The node still ran in the outage, and may have crashed only after it.
        if time.start < last.to_ms && time.end < ended_ms {
            continue;
        }
        // The cluster went on without a node that left long before. "Crashed" would blame the
        // outage on that crash.
        let is_earlier = ended_ms + FOLLOWS_ON_MS < time.start;
        let how = match last.end {
            Some(_) if is_earlier => "had shut down earlier",
            Some(_) => "shut down",
            None if is_earlier => "had dropped out earlier",
            None if back_ms.is_some() => "crashed",
            None => "went silent",
        };
        nodes.entry(how).or_default().insert(last.run.node);
    }
    for (node, frozen) in coverage.freezes() {
        if frozen.start < time.end && time.start < frozen.end {
            nodes.entry("froze").or_default().insert(node);
        }
    }
    let sentence = |(how, ids): (&str, BTreeSet<u64>)| {
        let noun = if ids.len() == 1 { "Node" } else { "Nodes" };
        let ids: Vec<_> = ids.iter().map(u64::to_string).collect();
        format!("{noun} {} {how}.", ids.join(", "))
    };
    nodes.into_iter().map(sentence).reduce(|text, next| format!("{text} {next}"))
}

/// The entries for the runs that have ended without a shutdown.
///
/// A crash is dated between the run's last record and the time when its next record was overdue.
/// These times come from the coverage alone, so they are the same whichever period is asked for.
fn crashes(view: &View<'_>, grid: &Grid, round: &Round) -> Result<Vec<JournalEntry>, JournalFault> {
    let coverage = &view.contents.coverage;
    let mut crashes = Vec::new();
    for last in coverage.broken_off(&round.live_runs()) {
        let time = last.to_ms..coverage.latest_end(last).max(last.to_ms);
        let is_back = coverage.next_start_ms(last.run).is_some();
        let is_overdue = round.missing_nodes.contains(&last.run.node) && time.end <= grid.now_ms;
        if grid.overlaps(&time)
            && (is_back || is_overdue || was_removed_dead(view, grid, round, last)?)
        {
            let mut crash = lasting(JournalKind::Crash, &time);
            crash.node = Some(last.run.node);
            crash.reason = (!is_back).then(|| "silent".to_owned());
            crashes.push(crash);
        }
    }
    Ok(crashes)
}

/// Whether the node of the span `last` had died before it was removed from the cluster.
///
/// The record of a healthy member also breaks off when it is removed. But only for a dead member
/// have the others noted, after its last record, that it did not answer.
fn was_removed_dead(
    view: &View<'_>,
    grid: &Grid,
    round: &Round,
    last: &Span,
) -> Result<bool, JournalFault> {
    if round.missing_nodes.contains(&last.run.node) {
        return Ok(false);
    }
    let is_its_silence =
        |it: &Entry| it.silent_node() == Some(last.run.node) && it.until_ms >= last.to_ms;
    let is_noted_in = |tier, length_ms| {
        let to_ms = last.to_ms.saturating_add(length_ms);
        let after = Grid { tier, from_ms: last.to_ms, to_ms, ..grid.clone() };
        all_concerns(view, &after).map(|concerns| concerns.iter().any(is_its_silence))
    };
    // The rows of two hours are kept longest, but after much trouble they have no room for the note.
    Ok(is_noted_in(Tier::TwoHours, Tier::TwoHours.step_ms())?
        || is_noted_in(Tier::Minute, SILENCE_NOTED_MS)?)
}

fn all_concerns(view: &View<'_>, grid: &Grid) -> Result<Vec<Entry>, JournalFault> {
    let everything = Filter::new(Scope::default(), usize::MAX);
    Ok(everything.find(view, grid, false, &|kind| kind == Kind::Concern)?.entries)
}

/// An entry of this kind that lasts for `time`.
fn lasting(kind: JournalKind, time: &Range<u64>) -> JournalEntry {
    let mut entry = JournalEntry::new(kind, Time(time.start));
    entry.until = Time(time.end);
    entry
}

/// Keeps the newest `limit` of the `entries`, and adds one entry that counts the older ones. The
/// entries must be single events of one kind.
#[must_use]
pub fn newest_entries(mut entries: Vec<JournalEntry>, limit: usize) -> Vec<JournalEntry> {
    entries.sort_by_key(|entry| Reverse(entry.at));
    let older = entries.split_off(limit.min(entries.len()));
    if let (Some(last), Some(first)) = (older.first(), older.last()) {
        let mut others = lasting(last.kind, &(first.at.0..last.until.0));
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
        kinds.is_empty() && entry.kind == Kind::Refusal(RefusalKind::Unavailable)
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
    let (concerns, events) = entries.into_iter().partition(|entry| entry.kind == Kind::Concern);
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

fn change_entry(change: &Change) -> Option<JournalEntry> {
    let (kind, node) = match change.what {
        Changed::Start(node) => (JournalKind::Start, node),
        Changed::Stop(node) => (JournalKind::Stop, node),
        Changed::Leader(node) => (JournalKind::Leader, node),
        Changed::Binding(_) => return None,
    };
    let mut entry = JournalEntry::new(kind, Time(change.at_ms));
    entry.node = Some(node);
    Some(entry)
}
