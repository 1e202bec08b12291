//! Folds the rows of the journal that belong together, such as an outage with its crashes, its
//! refusals and its new leader. It is only a view: nothing is stored.

use super::entries::{self, Told};
use super::prelude::*;
use api::{JournalEntry, JournalKind, Time};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// Changes of the cluster that follow each other within this time are one incident.
const CLUSTER_PAUSE_MS: u64 = 15_000;
/// The same for the events of clients, whose jobs often run once in a few minutes.
const CLIENT_PAUSE_MS: u64 = 300_000;
/// The refusals that a cluster without a working leader sends.
const UNAVAILABLE: [&str; 5] =
    ["no_leader", "not_ready", "outcome_unknown", "request_timeout", "shutting_down"];
/// A line has room for so many names, and a story for twice as many sentences.
const NAMES_SHOWN: usize = 3;

/// What the rows of an incident have in common.
#[derive(PartialEq)]
enum Topic<'a> {
    Cluster,
    /// A lock that a client went on using after it had lost it.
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

/// The incidents that have hurt somebody, and the routine ones. In both lists the newest comes first.
pub(super) fn of(rows: &[JournalEntry]) -> (Vec<Incident<'_>>, Vec<Incident<'_>>) {
    let order = |row: &JournalEntry| {
        // Of rows with the same time, a crash is the cause and an outage the effect.
        (times(row, rows).0, row.kind != JournalKind::Crash, row.kind == JournalKind::Outage)
    };
    let mut oldest_first = Vec::from_iter(rows);
    // Causes come first, so that the rows of their effects can join them.
    oldest_first.sort_by_cached_key(|row| (!is_of_cluster(row), is_concern(row), order(row)));
    let mut incidents: Vec<Incident<'_>> = Vec::new();
    for row in oldest_first {
        if let Some(cause) = incidents.iter_mut().rfind(|incident| incident.explains(row)) {
            cause.rows.push(row.clone());
            continue;
        }
        let topic = topic(row, rows);
        let (from, to) = times(row, rows);
        if let Some(incident) = incidents.iter_mut().rfind(|it| it.goes_on(&topic, row, from)) {
            incident.to = incident.to.max(to);
            incident.rows.push(row.clone());
        } else {
            incidents.push(Incident { topic, rows: vec![row.clone()], from, to });
        }
    }
    for incident in &mut incidents {
        incident.rows.sort_by_cached_key(order);
    }
    incidents.sort_by_key(|incident| Reverse(incident.from));
    incidents.into_iter().partition(Incident::is_trouble)
}

/// When a row began and ended.
///
/// Of a crash, the journal knows only the earliest and the latest moment, which can be a minute
/// apart. The first outage or election between them dates the crash. Else the latest moment counts.
pub(super) fn times(row: &JournalEntry, rows: &[JournalEntry]) -> (Time, Time) {
    if row.kind != JournalKind::Crash {
        return (row.at, row.until);
    }
    let is_effect = |other: &&JournalEntry| match other.kind {
        // A standstill has a reason of its own.
        JournalKind::Outage => other.reason.is_none(),
        JournalKind::Leader => other.node != row.node,
        _ => false,
    };
    let effects = rows.iter().filter(is_effect).map(|effect| effect.at);
    let moment = effects.filter(|at| (row.at..=row.until).contains(at)).min().unwrap_or(row.until);
    (moment, moment)
}

fn is_of_cluster(row: &JournalEntry) -> bool {
    use JournalKind::{Crash, Leader, Member, Outage, Start, Stop};
    let is_transfer = row.reason.as_deref() == Some("transfer_leadership");
    // A row that counts the older outages spans the calm times between them too.
    !row.others
        && (is_transfer || matches!(row.kind, Outage | Crash | Leader | Member | Start | Stop))
}

fn topic<'a>(row: &'a JournalEntry, rows: &[JournalEntry]) -> Topic<'a> {
    let is_by_same_holder = |it: &JournalEntry| {
        it.kind == JournalKind::StaleHolder && it.resource == row.resource && it.token == row.token
    };
    match (row.kind, &row.resource) {
        _ if is_of_cluster(row) => Topic::Cluster,
        (_, Some(lock)) if row.kind != JournalKind::Wait && rows.iter().any(is_by_same_holder) => {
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

fn is_unavailable(row: &JournalEntry) -> bool {
    row.kind == JournalKind::Refusal && UNAVAILABLE.contains(&row.reason.as_deref().unwrap_or(""))
}

impl Incident<'_> {
    /// Whether a row that began at `from` continues this incident.
    fn goes_on(&self, topic: &Topic<'_>, row: &JournalEntry, from: Time) -> bool {
        let pause_ms = if *topic == Topic::Cluster { CLUSTER_PAUSE_MS } else { CLIENT_PAUSE_MS };
        // The start of a cluster ends with its first leader, and is no cause of what follows.
        let has = |kind| self.rows.iter().any(|it| it.kind == kind);
        let is_upward =
            |it: &JournalEntry| matches!(it.kind, JournalKind::Start | JournalKind::Leader);
        let is_start = has(JournalKind::Start) && self.rows.iter().all(is_upward);
        let is_later_leader = row.kind == JournalKind::Leader && has(JournalKind::Leader);
        let is_new = is_start && (is_later_leader || !is_upward(row));
        self.topic == *topic && from.0 <= self.to.0 + pause_ms && !is_new
    }

    /// Whether the row is an effect of this incident: a concern about its nodes or its jobs, or a
    /// refusal by a cluster in trouble.
    fn explains(&self, row: &JournalEntry) -> bool {
        use JournalKind::{Denial, Expiry, Shed};
        let around = self.from.0.saturating_sub(CLUSTER_PAUSE_MS)..=self.to.0 + CLUSTER_PAUSE_MS;
        let is_effect = if self.topic == Topic::Cluster {
            let is_node_concern = is_concern(row) && row.resource.is_none();
            is_node_concern || (is_unavailable(row) && around.contains(&row.until.0))
        } else {
            let first = &self.rows[0];
            let is_same_domain = row.domain.is_some() && row.domain == first.domain;
            is_concern(row) && is_same_domain && matches!(first.kind, Denial | Expiry | Shed)
        };
        is_effect && around.contains(&row.at.0)
    }

    /// The worst row, which gives the incident its name.
    pub(super) fn worst(&self) -> &JournalEntry {
        let own = self.rows.iter().filter(|row| self.topic != Topic::Cluster || is_of_cluster(row));
        own.min_by_key(|row| (row.kind.rank(), Reverse((row.waited_ms, row.count))))
            .expect("an incident begins with a row")
    }

    /// Whether it has hurt a client or a node. Waits and orderly changes are routine.
    fn is_trouble(&self) -> bool {
        matches!(self.worst().title().1, "bad" | "warn") || self.rows.iter().any(is_unavailable)
    }

    /// What happened, in one line.
    pub(super) fn headline(&self) -> String {
        let worst = self.worst();
        let alike = || self.rows.iter().filter(|row| row.kind == worst.kind);
        let total = alike().map(|row| row.count).sum();
        let count = |noun| format::count(total, noun);
        let longest = format::duration(worst.waited_ms.unwrap_or_default());
        match worst.kind {
            JournalKind::Outage if !worst.others => {
                let lasted = format::duration(alike().map(entries::span_ms).sum());
                match total {
                    1 => format!("{} for {lasted}", worst.summary()),
                    _ => format!("{total} outages, {lasted} in all"),
                }
            }
            JournalKind::StaleHolder => {
                match BTreeSet::from_iter(alike().map(|row| row.token)).len() as u64 {
                    1 => "A client used a lock that it had lost".to_owned(),
                    grants => format!("{} used after their end", format::count(grants, "grant")),
                }
            }
            JournalKind::Shed => format!("{} shed", count("request")),
            JournalKind::Denial => match &worst.binding {
                Some(binding) => format!("{} denied by `{binding}`", count("request")),
                None => format!("{} denied", count("request")),
            },
            JournalKind::Binding => {
                format!("{} `{}`", worst.summary(), worst.binding.as_deref().unwrap_or_default())
            }
            JournalKind::Expiry => format!("{} expired", count("grant")),
            JournalKind::Wait if total == 1 => format!("A wait of {longest}"),
            JournalKind::Wait => format!("{}, up to {longest}", count("long wait")),
            JournalKind::Timeout => format!("{} timed out", count("wait")),
            _ if total > 1 && self.topic != Topic::Cluster && !is_concern(worst) => {
                format!("{}, {}", worst.summary(), count("time"))
            }
            _ => worst.summary(),
        }
    }

    /// The steps of an incident of the cluster in their order, or else its cause.
    pub(super) fn story(&self) -> String {
        match self.topic {
            Topic::Cluster => {}
            Topic::LostLock(_) => return self.worst().summary(),
            _ => return self.worst().words().unwrap_or_default().to_owned(),
        }
        let is_step = |row: &&JournalEntry| {
            !matches!(row.kind, JournalKind::Concern | JournalKind::Refusal | JournalKind::Outage)
        };
        let mut steps = Vec::from_iter(self.rows.iter().filter(is_step).map(Told::summary));
        steps.dedup();
        if steps == [self.headline()] {
            return String::new();
        }
        if steps.len() > 2 * NAMES_SHOWN {
            steps.splice(NAMES_SHOWN..=steps.len() - NAMES_SHOWN, ["…".to_owned()]);
        }
        steps.join(" → ")
    }

    /// Who was hit: a few clients, or everybody.
    pub(super) fn who(&self) -> String {
        match self.worst() {
            worst if worst.is_unconfirmed() => "The clients of this node".to_owned(),
            worst if worst.kind == JournalKind::Outage => "Every client".to_owned(),
            worst if worst.kind == JournalKind::Crash && !worst.others => "No outage".to_owned(),
            _ if self.topic == Topic::Cluster => String::new(),
            _ => self.names(|row| {
                let known = row.principal.as_ref().filter(|name| *name != "anonymous");
                row.client_id.as_ref().or(known)
            }),
        }
    }

    /// The locks that were hit, or the requests that the cluster has refused.
    pub(super) fn place(&self) -> String {
        let refused = self.rows.iter().filter(|row| is_unavailable(row)).map(|row| row.count).sum();
        let names = self.names(|row| row.resource.as_ref().or(row.domain.as_ref()));
        match (refused, &self.topic) {
            (1.., Topic::Cluster) if names.is_empty() => {
                format!("{} failed", format::count(refused, "request"))
            }
            (1.., Topic::Cluster) => {
                format!("{} failed in {names}", format::count(refused, "request"))
            }
            _ => names,
        }
    }

    fn names(&self, name_of: fn(&JournalEntry) -> Option<&String>) -> String {
        // A concern that has joined its cause only repeats one of its names.
        let is_of_concerns = is_concern(self.worst());
        let rows = self.rows.iter().filter(|row| is_of_concerns || !is_concern(row));
        let names = rows.filter_map(name_of).map(String::as_str);
        let names = Vec::from_iter(BTreeSet::from_iter(names));
        match names.split_at_checked(NAMES_SHOWN) {
            Some((shown, [_, ..])) => format!("{} and more", shown.join(", ")),
            _ => names.join(", "),
        }
    }

    /// It stays the same while the incident grows.
    pub(super) fn key(&self) -> String {
        self.rows.first().map(Told::key).unwrap_or_default()
    }
}
