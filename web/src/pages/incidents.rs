//! Groups the rows of the journal into *incidents*. The Journal page shows one *line* for each,
//! which opens to show its rows. Incidents are only a view, and nothing is stored.
//!
//! There are two rules. An outage takes in what happened to the cluster during it. Any other row
//! joins the rows with the same [`Topic`] that are near to it (`entries::is_near`).
//!
//! A line lists events by time and claims no cause. It quotes only the reasons and messages on which
//! its rows agree.

use super::audit;
use super::entries::{self, EntryText, is_cluster_change, is_pause};
use super::prelude::*;
use api::{Code, Journal, JournalEntry, JournalKind, Time};
use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;

/// The nodes notice the loss of a leader up to this late, so an outage's times can be that wrong.
const NOTICED_MS: u64 = 3_000;
/// The most names that a line lists. It lists up to twice as many changes of the cluster.
const NAMES_SHOWN: usize = 3;

/// What the rows of an incident have in common.
#[derive(PartialEq)]
enum Topic<'a> {
    /// One outage, or one row that counts events which lie far apart. No row joins it by its topic.
    Alone,
    /// The starts, stops and other changes of the cluster, silent members, and the requests that found no leader.
    Cluster,
    /// The pauses of one binding.
    Pause(Option<&'a str>),
    /// The rows of one kind with one reason, binding or domain.
    Like(JournalKind, Option<&'a str>),
}

pub(super) struct Incident<'a> {
    topic: Topic<'a>,
    /// Oldest first.
    pub(super) rows: Vec<JournalEntry>,
    /// The time of all rows. The line shows less of it: see [`Self::shown_times`].
    pub(super) reach: Range<Time>,
}

/// Groups the rows, and returns the incidents that have hurt somebody and the routine ones. In both
/// lists the newest comes first.
pub(super) fn of<'a>(
    journal: &Journal,
    rows: &'a [JournalEntry],
) -> (Vec<Incident<'a>>, Vec<Incident<'a>>) {
    let (outages, mut others): (Vec<_>, Vec<_>) =
        rows.iter().partition(|row| row.kind == JournalKind::Outage && !row.others);
    let mut incidents = Vec::from_iter(outages.iter().map(|row| Incident::new(Topic::Alone, row)));
    others.sort_by_key(|row| row.at);
    for row in others {
        let topic = topic(row);
        let is_continued = |it: &&mut Incident<'_>| {
            it.topic == topic
                && topic != Topic::Alone
                && entries::is_near(journal, it.reach.clone(), row)
        };
        if let Some(index) = outage_of(row, &outages).filter(|_| topic == Topic::Cluster) {
            incidents[index].rows.push(row.clone());
        } else if let Some(incident) = incidents.iter_mut().rfind(is_continued) {
            incident.reach.end = incident.reach.end.max(end_of(row));
            incident.rows.push(row.clone());
        } else {
            incidents.push(Incident::new(topic, row));
        }
    }
    for incident in &mut incidents {
        incident.rows.sort_by_key(|row| (row.at, row.kind == JournalKind::Outage));
    }
    incidents.sort_by_cached_key(|incident| Reverse(incident.shown_times().0));
    incidents.into_iter().partition(Incident::is_trouble)
}

/// The index of the outage during which the row's events happened.
fn outage_of(row: &JournalEntry, outages: &[&JournalEntry]) -> Option<usize> {
    // The row must lie within the outage. A crash is one moment between `at` and `until`, so it may
    // have begun as late as `until`, and ended as early as `at`.
    let (latest_start, earliest_end) = match row.kind {
        JournalKind::Crash => (row.until, row.at),
        _ => (row.at, end_of(row)),
    };
    let beyond_ms = |outage: &&JournalEntry| {
        let before_ms = outage.at.0.saturating_sub(latest_start.0);
        before_ms.max(earliest_end.0.saturating_sub(outage.until.0))
    };
    let (beyond_ms, index) = outages.iter().map(beyond_ms).zip(0..).min()?;
    (beyond_ms <= NOTICED_MS).then_some(index)
}

fn topic(row: &JournalEntry) -> Topic<'_> {
    use JournalKind::{Action, Concern, Refusal, StaleHolder};
    match row.kind {
        _ if row.scattered => Topic::Alone,
        _ if is_cluster_change(row) || row.is_unavailable() || is_unanswering_member(row) => {
            Topic::Cluster
        }
        _ if is_pause(row) => Topic::Pause(row.binding.as_deref()),
        // A late call is on record twice: as a refusal, and as the act of a stale holder.
        _ if entries::has_code(row, Code::GrantEnded) => {
            Topic::Like(StaleHolder, row.domain.as_deref())
        }
        Concern | Action | Refusal => Topic::Like(row.kind, row.reason.as_deref()),
        kind => Topic::Like(kind, row.binding.as_deref().or(row.domain.as_deref())),
    }
}

/// A member may stay silent for hours, so only the start of its silence draws other rows to it.
fn end_of(row: &JournalEntry) -> Time {
    if is_unanswering_member(row) { row.at } else { row.until }
}

fn is_unanswering_member(row: &JournalEntry) -> bool {
    row.reason.as_deref() == Some("members_unreachable")
}

/// The value that `value_of` gives for all rows, or `None` if they differ.
fn shared<'a, T: PartialEq>(
    mut rows: impl Iterator<Item = &'a JournalEntry>,
    value_of: impl Fn(&'a JournalEntry) -> T,
) -> Option<T> {
    let first = value_of(rows.next()?);
    rows.all(|row| value_of(row) == first).then_some(first)
}

impl<'a> Incident<'a> {
    fn new(topic: Topic<'a>, row: &JournalEntry) -> Self {
        Self { topic, rows: vec![row.clone()], reach: row.at..end_of(row) }
    }

    /// The worst row, which gives the incident its name.
    pub(super) fn worst(&self) -> &JournalEntry {
        self.naming_rows()
            .min_by_key(|row| (row.kind.rank(), Reverse((row.waited_ms, row.count))))
            .expect("an incident begins with a row")
    }

    /// The rows that may name the incident.
    fn naming_rows(&self) -> impl Iterator<Item = &JournalEntry> {
        self.rows.iter().filter(|row| !self.is_side_effect(row))
    }

    /// Whether the row only accompanies a change of the cluster among the rows. Requests fail during
    /// any such change, and a member does not answer around its own stop, crash or start.
    fn is_side_effect(&self, row: &JournalEntry) -> bool {
        let mut changes = self.rows.iter().filter(|it| is_cluster_change(it));
        if is_unanswering_member(row) {
            let is_of_node = |it: &JournalEntry| row.node.is_none_or(|id| it.node == Some(id));
            return changes.any(|change| change.kind != JournalKind::Leader && is_of_node(change));
        }
        row.is_unavailable() && changes.next().is_some()
    }

    /// The rows of the same kind as the worst row. The headline describes and counts these rows.
    fn headline_rows(&self) -> impl Iterator<Item = &JournalEntry> {
        let kind = self.worst().kind;
        self.naming_rows().filter(move |row| row.kind == kind)
    }

    /// Whether it has hurt a client or a node. Waits and orderly changes are routine.
    fn is_trouble(&self) -> bool {
        entries::is_harm(self.worst()) || self.rows.iter().any(JournalEntry::is_unavailable)
    }

    /// What happened, in one line.
    pub(super) fn headline(&self) -> String {
        let worst = self.worst();
        let total = self.headline_rows().map(|row| row.count).sum();
        let by_binding = shared(self.headline_rows(), |row| row.binding.as_ref()).flatten();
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
            JournalKind::Outage => format!("{} {}", worst.summary(), worst.extent()),
            JournalKind::StaleHolder if total == 1 => {
                "A client used a lock that it had lost".into()
            }
            JournalKind::StaleHolder => format!("{} on lost locks", count("call")),
            JournalKind::Shed => format!("{} shed", count("request")),
            _ if is_pause(worst) => format!("{} paused{by_binding}", count("request")),
            JournalKind::Denial => format!("{} denied{by_binding}", count("request")),
            JournalKind::Expiry => format!("{} expired", count("grant")),
            JournalKind::Wait if total == 1 => format!("A wait of {longest}"),
            JournalKind::Wait => format!("{}, up to {longest}", count("long wait")),
            JournalKind::Timeout => format!("{} timed out", count("wait")),
            // A concern is not counted, because every change of leader gives it a new row.
            JournalKind::Concern => {
                self.headline_rows().last().map(EntryText::summary).unwrap_or_default()
            }
            _ if total > 1 => {
                // An action with a `result` has not taken effect.
                let has_failure = self.headline_rows().any(|row| row.result.is_some());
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
        use JournalKind::{Action, Binding, Member};
        let worst = self.worst();
        let action = shared(self.headline_rows(), |row| row.reason.as_deref()).flatten();
        let action = action.filter(|_| matches!(worst.kind, Action | Binding | Member));
        let words = shared(self.headline_rows(), EntryText::summary)
            .or(action.map(audit::action_label))
            .unwrap_or_else(|| entries::plural(worst).to_owned());
        match self.topic {
            Topic::Like(Binding, Some(name)) => format!("{words} `{name}`"),
            _ => words,
        }
    }

    /// The text below the headline: the changes of the cluster by time, or else the explanation that
    /// the rows share.
    pub(super) fn story(&self) -> String {
        let is_told =
            |row: &&JournalEntry| is_cluster_change(row) && row.summary() != self.headline();
        let mut changes = Vec::from_iter(self.rows.iter().filter(is_told).map(EntryText::summary));
        if changes.is_empty() {
            return shared(self.headline_rows(), EntryText::words)
                .flatten()
                .unwrap_or_default()
                .to_owned();
        }
        if changes.len() > 2 * NAMES_SHOWN {
            changes.splice(NAMES_SHOWN..changes.len() - NAMES_SHOWN, ["…".to_owned()]);
        }
        // A node may have gone long before the outage, and then has no row in it.
        let absent = api::AbsentNode::describe(&self.worst().nodes).unwrap_or_default();
        format!("{absent} {}", changes.join(", ")).trim_start().to_owned()
    }

    /// Whether a crash may have lost some of the events that the headline counts.
    pub(super) fn may_lack_events(&self, journal: &Journal) -> bool {
        let is_near = |gap: &api::JournalGap| {
            gap.from.0 <= self.reach.end.0 + NOTICED_MS
                && self.reach.start.0 <= gap.to.0 + NOTICED_MS
        };
        let is_counted = matches!(self.topic, Topic::Like(kind, _) if kind != JournalKind::Concern);
        is_counted && journal.gaps.iter().any(is_near)
    }

    /// Whether the incident reaches beyond the period of `journal`, so that it may lack rows.
    fn is_cut(&self, journal: &Journal) -> bool {
        self.reach.start < journal.from || journal.to < self.reach.end
    }

    /// Who was hit: nobody on record, a few clients, or everybody.
    pub(super) fn who(&self, journal: &Journal) -> String {
        match self.worst() {
            worst if worst.is_unconfirmed() => "The clients of this node".to_owned(),
            worst if worst.kind == JournalKind::Outage => "Every client".to_owned(),
            worst if worst.kind == JournalKind::Crash && !worst.others && !self.is_cut(journal) => {
                "No outage at that time".to_owned()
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
        let has_locks = self.rows.iter().any(|row| row.resource.is_some());
        let names = self.names(|row| if has_locks { &row.resource } else { &row.domain }.as_ref());
        if refused == 0 {
            return names;
        }
        let of_period = if self.is_cut(journal) { " of this period" } else { "" };
        // A request that no node has answered is on no record.
        let failed = format!("At least {}{of_period} failed", format::count(refused, "request"));
        if names.is_empty() { failed } else { format!("{failed} in {names}") }
    }

    /// Lists the first few names that `name_of` finds in the rows, with "and more" if there are
    /// others. Events that were counted without their names may or may not have other names.
    fn names(&self, name_of: impl Fn(&JournalEntry) -> Option<&String>) -> String {
        // The refusals of stale holders only repeat their names.
        let is_of_stale = self.worst().kind == JournalKind::StaleHolder;
        let rows = self.rows.iter().filter(|row| !is_of_stale || row.kind != JournalKind::Refusal);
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

    /// The start and the end that the line shows. A line about the cluster has those of the rows
    /// that name it, without the changes before and after.
    ///
    /// A crash has no end, and the page writes "or later". Its two times only bound its moment, and
    /// a range would read as the time for which the node was down.
    pub(super) fn shown_times(&self) -> (Time, Option<Time>) {
        let from = self.headline_rows().map(|row| row.at).min().unwrap_or(self.reach.start);
        let is_vague = self.worst().kind == JournalKind::Crash && !self.worst().others;
        (from, self.headline_rows().map(|row| row.until).max().filter(|_| !is_vague))
    }

    /// Whether the line is about a concern that may have lasted longer than the line's times.
    pub(super) fn may_be_longer(&self) -> bool {
        self.headline_rows().any(|row| row.kind == JournalKind::Concern && row.at_least)
    }

    /// Identifies the incident across refreshes of the page. It does not change when later rows
    /// join.
    pub(super) fn key(&self) -> String {
        self.rows.first().map(EntryText::key).unwrap_or_default()
    }
}
