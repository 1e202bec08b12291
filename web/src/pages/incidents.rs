//! Groups the rows of the journal into *incidents*, such as an outage with the crash that caused
//! it, the requests that it failed and the election that ended it. The Journal page shows one
//! *line* for each incident, which opens to show its rows. Incidents are only a view, and nothing
//! is stored.
//!
//! The *journal* is the record of statistics and notable events that every node keeps for a week. A
//! row is one event, or counts several similar ones. A row with the flag `others` counts events
//! that have no row of their own. If it also has the flag `scattered`, those events may lie far
//! apart. A *concern* is a problem that a node has reported for an operator's attention, and a
//! *pause* is a policy's denial that tells the client when to come back.
//!
//! Each row joins an incident that explains it (`Incident::explains`). Failing that, it joins an
//! incident with the same `Topic` that ended shortly before, or begins a new one.
//!
//! Two rules keep a line from suggesting that something is true of all its rows when it is true of
//! only some. An incident never spans a *calm*, which is more than five minutes without one of its
//! events. And the line quotes only the reasons and messages on which its rows agree.

use super::audit;
use super::entries::{self, EntryText, is_pause};
use super::prelude::*;
use api::{Code, Journal, JournalEntry, JournalKind, Time};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// Changes of the cluster that follow each other within this time are one incident.
const CLUSTER_PAUSE_MS: u64 = 15_000;
/// Nodes only sample whether they have a leader, so the times of an outage can be wrong by this
/// much.
const SAMPLED_MS: u64 = 1_500;
/// The most names that a line lists. The *story* of an incident, such as "Node 1 went down → Node 2
/// became the leader", lists up to twice as many steps.
const NAMES_SHOWN: usize = 3;

/// What the rows of an incident have in common.
#[derive(PartialEq)]
enum Topic<'a> {
    /// Outages, crashes, starts, stops, and changes of the leader or the members.
    Cluster,
    /// A row that counts events which lie far apart. It always stays alone, because its long span
    /// would join rows across the calms between them.
    Scattered,
    /// The pauses of one *binding*, which applies a policy to a set of locks.
    Pause(Option<&'a str>),
    /// The late uses of a lock that a client had lost, and their refusals. The grant's expiry or
    /// forced release is not among them, because it would be missing from the count of its kind.
    LostLock(&'a str),
    /// The rows of one kind with one reason.
    Reason(JournalKind, Option<&'a str>),
    /// The rows of one kind about one binding.
    Binding(JournalKind, &'a str),
    /// The rows of one kind in one domain.
    Domain(JournalKind, Option<&'a str>),
}

pub(super) struct Incident<'a> {
    topic: Topic<'a>,
    /// Oldest first.
    pub(super) rows: Vec<JournalEntry>,
    pub(super) from: Time,
    pub(super) to: Time,
}

/// Groups the rows, and returns the incidents that have hurt somebody and the routine ones. In both
/// lists the newest comes first.
pub(super) fn of(rows: &[JournalEntry]) -> (Vec<Incident<'_>>, Vec<Incident<'_>>) {
    let order = |row: &JournalEntry| {
        // Of rows with the same time, a crash is the cause and an outage the effect.
        (row.at, row.kind != JournalKind::Crash, row.kind == JournalKind::Outage)
    };
    let mut oldest_first = Vec::from_iter(rows);
    // The rows about the cluster are grouped first and the concerns last, so that the incident of a
    // cause exists before the rows of its effects look for it.
    oldest_first.sort_by_cached_key(|row| (!is_of_cluster(row), is_concern(row), order(row)));
    let mut incidents: Vec<Incident<'_>> = Vec::new();
    for row in oldest_first {
        if let Some(cause) = incidents.iter_mut().rfind(|incident| incident.explains(row)) {
            cause.rows.push(row.clone());
            continue;
        }
        let topic = topic(row, rows);
        if let Some(incident) = incidents.iter_mut().rfind(|it| it.is_continued_by(&topic, row)) {
            incident.to = incident.to.max(row.until);
            incident.rows.push(row.clone());
        } else {
            incidents.push(Incident {
                topic,
                rows: vec![row.clone()],
                from: row.at,
                to: row.until,
            });
        }
    }
    for incident in &mut incidents {
        incident.rows.sort_by_cached_key(order);
    }
    incidents.sort_by_cached_key(|incident| Reverse(incident.times().0));
    incidents.into_iter().partition(Incident::is_trouble)
}

/// Whether the row is a step in the life of the cluster, and so has the topic `Cluster`.
fn is_of_cluster(row: &JournalEntry) -> bool {
    use JournalKind::{Crash, Leader, Member, Outage, Start, Stop};
    // A row with `others` counts several older events, and also spans the calms between them.
    !row.others
        && (is_transfer(row) || matches!(row.kind, Outage | Crash | Leader | Member | Start | Stop))
}

fn topic<'a>(row: &'a JournalEntry, rows: &[JournalEntry]) -> Topic<'a> {
    let is_by_same_holder = |it: &JournalEntry| {
        it.kind == JournalKind::StaleHolder && it.resource == row.resource && it.token == row.token
    };
    let is_late_use =
        row.kind == JournalKind::StaleHolder || entries::has_code(row, Code::GrantEnded);
    match (row.kind, &row.resource) {
        _ if row.scattered => Topic::Scattered,
        _ if is_of_cluster(row) => Topic::Cluster,
        _ if is_pause(row) => Topic::Pause(row.binding.as_deref()),
        (_, Some(lock)) if is_late_use && rows.iter().any(is_by_same_holder) => {
            Topic::LostLock(lock)
        }
        (JournalKind::Concern | JournalKind::Action | JournalKind::Refusal, _) => {
            Topic::Reason(row.kind, row.reason.as_deref())
        }
        _ => match &row.binding {
            Some(binding) => Topic::Binding(row.kind, binding),
            None => Topic::Domain(row.kind, row.domain.as_deref()),
        },
    }
}

fn is_concern(row: &JournalEntry) -> bool {
    row.kind == JournalKind::Concern
}

fn is_transfer(row: &JournalEntry) -> bool {
    row.reason.as_deref() == Some("transfer_leadership")
}

/// The value that `value_of` gives for all rows, or `None` if they differ.
fn shared<'a, T: PartialEq>(
    mut rows: impl Iterator<Item = &'a JournalEntry>,
    value_of: impl Fn(&'a JournalEntry) -> T,
) -> Option<T> {
    let first = value_of(rows.next()?);
    rows.all(|row| value_of(row) == first).then_some(first)
}

/// The words for one step of a story. A crash is dated by the end of the node's record, but the
/// node may have been frozen then, and have crashed only after the next steps.
fn step(row: &JournalEntry) -> String {
    match row.node {
        Some(node) if row.kind == JournalKind::Crash && !entries::is_silence(row) => {
            format!("Node {node} went down")
        }
        _ => row.summary(),
    }
}

/// The separator between two steps of a story: an arrow if their order is certain, and otherwise a
/// comma. The moment of a crash is only known to lie between two times, so a step between those
/// times may have come before it.
fn separator(step: &JournalEntry, next: &JournalEntry) -> &'static str {
    let may_be_later = step.kind == JournalKind::Crash && next.at < step.until;
    if may_be_later { ", " } else { " → " }
}

impl Incident<'_> {
    /// Whether a later row continues this incident.
    fn is_continued_by(&self, topic: &Topic<'_>, row: &JournalEntry) -> bool {
        let pause_ms = match topic {
            Topic::Scattered => return false,
            // The line of a concern has no count, and reads as one unbroken time. It may bridge
            // only the pause that a change of leader causes.
            Topic::Cluster | Topic::Reason(JournalKind::Concern, _) => CLUSTER_PAUSE_MS,
            _ if row.is_unavailable() => CLUSTER_PAUSE_MS,
            _ => JournalEntry::CALM_MS,
        };
        self.topic == *topic && row.at.0 <= self.to.0 + pause_ms && !self.is_over_at(row)
    }

    /// Whether a step of the cluster has nothing to do with this incident, although it follows
    /// closely. In one story, the earlier steps would read as its cause.
    fn is_over_at(&self, row: &JournalEntry) -> bool {
        use JournalKind::{Crash, Leader, Outage, Start, Stop};
        let count = |kind| self.rows.iter().filter(|it| it.kind == kind).count();
        // An incident of nothing but starts and elections is the start of the cluster, and ends
        // with its first leader.
        let is_start_or_election = |it: &JournalEntry| matches!(it.kind, Start | Leader);
        let is_start = count(Start) > 0 && self.rows.iter().all(is_start_or_election);
        let is_later_leader = row.kind == Leader && count(Leader) > 0;
        let follows_start = is_start && (is_later_leader || !is_start_or_election(row));
        // An operator's transfer needs a working leader, so it has not ended an outage or a crash.
        let has_trouble = count(Outage) + count(Crash) > 0;
        let follows_trouble = is_transfer(row) && has_trouble;
        // Once all nodes are back, a trouble is over, and a new trouble has its own cause. The time
        // of a crash is its earliest, so it needs no margin.
        let margin_ms = if row.kind == Crash { 0 } else { SAMPLED_MS };
        let are_back = count(Stop) + count(Crash) <= count(Start);
        let has_recovered = are_back && self.to.0 + margin_ms < row.at.0;
        let follows_recovery = has_recovered && (has_trouble || matches!(row.kind, Crash | Outage));
        self.topic == Topic::Cluster && (follows_start || follows_trouble || follows_recovery)
    }

    /// Whether the row is an effect of this incident, at about the same time. There are three
    /// cases:
    ///
    /// - A request was refused as unavailable during an incident of the cluster.
    /// - A concern that names no lock began during an incident of the cluster.
    /// - A concern is about the domain in which this incident's requests were denied or shed, or
    ///   its grants expired.
    fn explains(&self, row: &JournalEntry) -> bool {
        use JournalKind::{Denial, Expiry, Shed};
        let until = |margin_ms| self.from.0.saturating_sub(SAMPLED_MS)..=self.to.0 + margin_ms;
        if row.is_unavailable() {
            // The line says that these requests failed during the incident, so the whole row must
            // lie within its time.
            let within = until(SAMPLED_MS);
            let is_within = within.contains(&row.at.0) && within.contains(&row.until.0);
            return self.topic == Topic::Cluster && is_within;
        }
        let is_effect = if self.topic == Topic::Cluster {
            is_concern(row) && row.resource.is_none() && !row.scattered
        } else {
            let first = &self.rows[0];
            let is_same_domain = row.domain.is_some() && row.domain == first.domain;
            let is_cause = matches!(first.kind, Denial | Expiry | Shed) && !is_pause(first);
            is_concern(row) && is_same_domain && is_cause && !first.scattered
        };
        is_effect && until(CLUSTER_PAUSE_MS).contains(&row.at.0)
    }

    /// The worst row, which gives the incident its name.
    pub(super) fn worst(&self) -> &JournalEntry {
        self.own_rows()
            .min_by_key(|row| (row.kind.rank(), Reverse((row.waited_ms, row.count))))
            .expect("an incident begins with a row")
    }

    /// The rows that tell what happened. For an incident of the cluster, that leaves out the rows
    /// of its effects.
    fn own_rows(&self) -> impl Iterator<Item = &JournalEntry> {
        self.rows.iter().filter(|row| {
            self.topic != Topic::Cluster || is_of_cluster(row) || self.is_unexplained_silence(row)
        })
    }

    /// Whether the row is the concern about an unreachable member, and no step of the incident says
    /// why that member is away. A frozen node records neither a stop nor a crash, so that concern
    /// is the only explanation of the election that follows.
    fn is_unexplained_silence(&self, row: &JournalEntry) -> bool {
        let explains = |step: &JournalEntry| {
            step.kind != JournalKind::Leader && row.node.is_none_or(|id| step.node == Some(id))
        };
        row.reason.as_deref() == Some("members_unreachable")
            && !self.rows.iter().filter(|it| is_of_cluster(it)).any(explains)
    }

    /// The rows of the same kind as the worst row. The headline describes and counts these rows.
    fn alike(&self) -> impl Iterator<Item = &JournalEntry> {
        let kind = self.worst().kind;
        self.own_rows().filter(move |row| row.kind == kind)
    }

    /// Whether it has hurt a client or a node. Waits and orderly changes are routine.
    fn is_trouble(&self) -> bool {
        entries::is_harm(self.worst()) || self.rows.iter().any(JournalEntry::is_unavailable)
    }

    /// What happened, in one line.
    pub(super) fn headline(&self) -> String {
        let worst = self.worst();
        let total = self.alike().map(|row| row.count).sum();
        let by_binding = shared(self.alike(), |row| row.binding.as_ref()).flatten();
        let by_binding = by_binding.map(|name| format!(" by `{name}`")).unwrap_or_default();
        let count = |noun| format::count(total, noun);
        let longest = format::duration(worst.waited_ms.unwrap_or_default());
        match worst.kind {
            _ if worst.scattered => {
                format!(
                    "{}: {} more, at various times",
                    entries::plural(worst),
                    format::number(total)
                )
            }
            JournalKind::Outage => {
                let lasted = entries::length(self.alike());
                match total {
                    1 => format!("{} for {lasted}", worst.summary()),
                    _ => format!("{total} outages, {lasted} in all"),
                }
            }
            JournalKind::StaleHolder if self.alike().all(|row| !row.others) => {
                match BTreeSet::from_iter(self.alike().map(|row| row.token)).len() as u64 {
                    1 => "A client used a lock that it had lost".to_owned(),
                    grants => format!("{} used after their end", format::count(grants, "grant")),
                }
            }
            JournalKind::Shed => format!("{} shed", count("request")),
            _ if is_pause(worst) => format!("{} paused{by_binding}", count("request")),
            JournalKind::Denial => format!("{} denied{by_binding}", count("request")),
            JournalKind::Expiry => format!("{} expired", count("grant")),
            JournalKind::Wait if total == 1 => format!("A wait of {longest}"),
            JournalKind::Wait => format!("{}, up to {longest}", count("long wait")),
            JournalKind::Timeout => format!("{} timed out", count("wait")),
            // A concern is not counted, because every change of leader gives the same concern a new
            // row.
            _ if total > 1 && !is_concern(worst) => {
                // An action with a `result` has not taken effect.
                let has_failure = self.alike().any(|row| row.result.is_some());
                format!(
                    "{}, {}",
                    self.subject(),
                    count(if has_failure { "attempt" } else { "time" })
                )
            }
            _ => self.subject(),
        }
    }

    /// The most specific words that are true of all rows of the worst kind: their summary if they
    /// share one, or else their reason, or else the label of their kind.
    fn subject(&self) -> String {
        use JournalKind::{Action, Binding, Concern, Member};
        let worst = self.worst();
        let by_reason = || {
            let reason = shared(self.alike(), |row| row.reason.as_deref()).flatten()?;
            match worst.kind {
                Action | Binding | Member => Some(audit::action_label(reason)),
                Concern => Some(format!("The concern `{reason}`")),
                _ => None,
            }
        };
        let words = shared(self.alike(), EntryText::summary)
            .or_else(by_reason)
            .unwrap_or_else(|| entries::plural(worst).to_owned());
        match self.topic {
            Topic::Binding(Binding, name) => format!("{words} `{name}`"),
            _ => words,
        }
    }

    /// The text below the headline. For an incident of the cluster it lists the steps in their
    /// order, as in "Node 1 went down → Node 2 became the leader". For any other it is the
    /// explanation that the rows share, if there is one.
    pub(super) fn story(&self) -> String {
        match self.topic {
            Topic::Cluster => {}
            Topic::LostLock(_) => {
                return shared(self.alike(), EntryText::summary).unwrap_or_default();
            }
            _ => {
                return shared(self.alike(), EntryText::words)
                    .flatten()
                    .unwrap_or_default()
                    .to_owned();
            }
        }
        // The concern about an unreachable member is raised only after the election that this
        // member has caused. As a step, it would stand in the wrong order.
        let is_step = |row: &&JournalEntry| is_of_cluster(row) && row.kind != JournalKind::Outage;
        let rows = Vec::from_iter(self.rows.iter().filter(is_step));
        if rows.len() == 1 && rows[0].summary() == self.headline() {
            return String::new();
        }
        let mut steps = Vec::from_iter(rows.iter().copied().map(step));
        for (step, pair) in steps.iter_mut().zip(rows.windows(2)) {
            step.push_str(separator(pair[0], pair[1]));
        }
        if steps.len() > 2 * NAMES_SHOWN {
            // A long story keeps its last steps, and those that led to its outage. Without an
            // outage, it keeps its first steps instead.
            let outage = self.rows.iter().find(|row| row.kind == JournalKind::Outage);
            let causes = outage.map_or(0, |outage| rows.partition_point(|row| row.at <= outage.at));
            let kept_until = causes.max(NAMES_SHOWN);
            let left_out = [kept_until..steps.len() - NAMES_SHOWN + 1, 0..kept_until - NAMES_SHOWN];
            for range in left_out.into_iter().filter(|range| !range.is_empty()) {
                steps.splice(range, ["… → ".to_owned()]);
            }
        }
        steps.concat()
    }

    /// Names the nodes that were frozen during the incident's outages. A freeze has no row of its
    /// own, and so is no step of the story.
    pub(super) fn freezes(&self) -> String {
        let outages = self.rows.iter().filter(|row| row.kind == JournalKind::Outage);
        let sentences =
            outages.filter_map(|row| row.detail.as_deref()).flat_map(|it| it.split('.'));
        let nodes =
            BTreeSet::from_iter(sentences.filter_map(|it| it.trim().strip_suffix(" froze")));
        if nodes.is_empty() {
            return String::new();
        }
        format!("(frozen: {})", Vec::from_iter(nodes).join("; ").to_lowercase())
    }

    /// Whether the incident reaches beyond the period of `journal`, so that it may lack rows.
    fn is_cut(&self, journal: &Journal) -> bool {
        self.from < journal.from || journal.to < self.to
    }

    /// Who was hit: a few clients, or everybody.
    pub(super) fn who(&self, journal: &Journal) -> String {
        match self.worst() {
            worst if worst.is_unconfirmed() => "The clients of this node".to_owned(),
            worst if worst.kind == JournalKind::Outage => "Every client".to_owned(),
            worst if worst.kind == JournalKind::Crash && !worst.others && !self.is_cut(journal) => {
                "No outage on record".to_owned()
            }
            _ if self.topic == Topic::Cluster => String::new(),
            _ => self.names(|row| {
                let known = row.principal.as_ref().filter(|name| *name != "anonymous");
                row.client_id.as_ref().or(known)
            }),
        }
    }

    /// The locks or domains that were hit. For an incident of the cluster, it also says how many
    /// requests failed.
    pub(super) fn place(&self, journal: &Journal) -> String {
        let refused =
            self.rows.iter().filter(|row| row.is_unavailable()).map(|row| row.count).sum();
        let has_locks = self.rows.iter().any(|row| row.resource.is_some() && !is_concern(row));
        let names = if has_locks {
            self.names(|row| row.resource.as_ref())
        } else {
            self.names(|row| row.resource.as_ref().or(row.domain.as_ref()))
        };
        if refused == 0 || self.topic != Topic::Cluster {
            return names;
        }
        let of_period = if self.is_cut(journal) { " of this period" } else { "" };
        // A request that no node has answered is on no record.
        let failed = format!("At least {}{of_period} failed", format::count(refused, "request"));
        if names.is_empty() { failed } else { format!("{failed} in {names}") }
    }

    /// Lists the first few names that `name_of` finds in the rows, with "and more" if there are
    /// others. Events that were counted without their names may or may not have other names.
    fn names(&self, name_of: fn(&JournalEntry) -> Option<&String>) -> String {
        // A concern that has joined its cause only repeats one of its names.
        let is_of_concerns = is_concern(self.worst());
        let rows = self.rows.iter().filter(|row| is_of_concerns || !is_concern(row));
        let has_unnamed = rows.clone().any(|row| row.others && name_of(row).is_none());
        let names = rows.filter_map(name_of).map(String::as_str);
        let names = Vec::from_iter(BTreeSet::from_iter(names));
        match names.split_at_checked(NAMES_SHOWN) {
            Some((shown, [_, ..])) => format!("{} and more", shown.join(", ")),
            _ if has_unnamed && !names.is_empty() => {
                format!("{} and perhaps others", names.join(", "))
            }
            _ => names.join(", "),
        }
    }

    /// The start and the end that the line shows. For an outage, these are its own times, without
    /// the steps before and after.
    ///
    /// The end is `None` if either time is only the earliest or the latest moment of a crash. The
    /// page then writes "or later", because a range would read as the time for which the node was
    /// down.
    pub(super) fn times(&self) -> (Time, Option<Time>) {
        if self.worst().kind == JournalKind::Outage {
            let from = self.alike().map(|row| row.at).min().unwrap_or(self.from);
            return (from, self.alike().map(|row| row.until).max());
        }
        let mut crashes = self.rows.iter().filter(|it| it.kind == JournalKind::Crash && !it.others);
        let is_vague = crashes.any(|crash| crash.at == self.from || crash.until == self.to);
        (self.from, (!is_vague).then_some(self.to))
    }

    /// Whether the line is about a concern that may have lasted longer than the line's times.
    pub(super) fn may_be_longer(&self) -> bool {
        self.alike().any(|row| is_concern(row) && row.at_least)
    }

    /// Identifies the incident across refreshes of the page. It does not change when later rows
    /// join.
    pub(super) fn key(&self) -> String {
        self.rows.first().map(EntryText::key).unwrap_or_default()
    }
}
