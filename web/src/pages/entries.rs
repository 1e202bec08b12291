//! The entries of the journal in words.

use super::prelude::*;
use super::{audit, floods, shedding};
use api::{Code, Journal, JournalEntry, JournalKind, Problem, Time};
use leasehold_util::name_form::ANY;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Enough entries for one of each cause.
pub(super) const READ: u64 = 50;
/// The kinds that may explain a turn in a chart.
pub(super) const CHANGES: &str = "outage,crash,member,action,binding,leader,stop,start";
/// The kinds that keep a client from a lock.
pub(super) const REFUSALS: &str = "timeout,gave_up,denial,access,shed,refusal";
/// The actions that take something from a client begin with these words.
const HARSH_ACTIONS: [&str; 3] = ["force_release", "revoke", "hold"];
/// A link to an event shows this much time on each side of it.
const MARGIN_MS: u64 = 120_000;
/// Times are shown in whole seconds, so anything shorter is one moment.
const MOMENT_MS: u64 = 1_000;
/// The name and the tone of a pause.
const PAUSE: (&str, &str) = ("Paused", "info");

/// The name of a kind for one event, its name for a list, and its tone.
pub(super) fn names(kind: &JournalKind) -> (&'static str, &'static str, &'static str) {
    match kind {
        JournalKind::Outage => ("Outage", "Outages", "bad"),
        JournalKind::Crash => ("Crash", "Crashes", "bad"),
        JournalKind::Shed => ("Shed", "Shed requests", "warn"),
        JournalKind::StaleHolder => ("Stale holder", "Stale holders' calls", "warn"),
        JournalKind::Expiry => ("Expired", "Expiries", "warn"),
        JournalKind::Denial => ("Denied", "Denials", "warn"),
        JournalKind::Access => ("No access", "Failed credentials", "warn"),
        JournalKind::Timeout => ("Timed out", "Timeouts", "warn"),
        JournalKind::Member => ("Members", "Changes of members", "info"),
        JournalKind::Action => ("Operator", "Operators' actions", "info"),
        JournalKind::Concern => ("Concern", "Concerns", "warn"),
        JournalKind::Wait => ("Long wait", "Long waits", "info"),
        JournalKind::GaveUp => ("Gave up", "Waits given up", "warn"),
        JournalKind::Refusal => ("Refused", "Other refusals", ""),
        JournalKind::Binding => ("Binding", "Changes of bindings", ""),
        JournalKind::Leader => ("New leader", "Changes of leader", ""),
        JournalKind::Stop => ("Stop", "Stops", ""),
        JournalKind::Start => ("Start", "Starts", ""),
        _ => ("Event", "Other events", ""),
    }
}

/// The name for a list of such entries.
pub(super) fn plural(entry: &JournalEntry) -> &'static str {
    if is_pause(entry) { "Pauses" } else { names(&entry.kind).1 }
}

/// The number of events under each name for a list, with the kind and the tone of that name.
pub(super) fn counts(journal: &Journal) -> Vec<(&'static str, JournalKind, &'static str, u64)> {
    let mut counts: BTreeMap<_, (JournalKind, u64)> = BTreeMap::new();
    for entry in &journal.entries {
        let tone = if is_pause(entry) { PAUSE.1 } else { names(&entry.kind).2 };
        let (_, count) =
            counts.entry((entry.kind.rank(), plural(entry), tone)).or_insert((entry.kind, 0));
        *count = count.saturating_add(entry.count);
    }
    counts.into_iter().map(|((_, name, tone), (kind, count))| (name, kind, tone, count)).collect()
}

/// Whether a policy has paused the request, as it is meant to. The API lists that among the denials.
pub(super) fn is_pause(entry: &JournalEntry) -> bool {
    entry.reason.as_deref() == Some(Problem::NOT_YET)
}

/// At most `rows` events of a merged journal, worst first. Each kind gets a row before any gets a
/// second, but outages may take half of the rows.
pub(super) fn worst(journal: &Journal, rows: usize) -> Vec<JournalEntry> {
    let mut entries = floods::folded(&journal.entries);
    entries.retain(|entry| !is_routine(entry));
    entries.sort_by_key(|it| (it.kind.rank(), Reverse((it.waited_ms, it.count, span_ms(it)))));
    let turn = |index: &usize| match entries[*index].kind {
        JournalKind::Outage if *index < rows / 2 => 0,
        kind => entries[..*index].iter().filter(|before| before.kind == kind).count(),
    };
    let mut chosen: Vec<usize> = (0..entries.len()).collect();
    chosen.sort_by_cached_key(turn);
    chosen.truncate(rows);
    chosen.sort_unstable();
    chosen.into_iter().map(|index| entries[index].clone()).collect()
}

/// Whether it hurts nobody, or only repeats the row of a stale holder.
fn is_routine(entry: &JournalEntry) -> bool {
    let reason = entry.reason.as_deref().unwrap_or_default();
    match entry.kind {
        JournalKind::Start | JournalKind::Stop | JournalKind::Leader => true,
        JournalKind::Action => !HARSH_ACTIONS.iter().any(|start| reason.starts_with(start)),
        _ => is_pause(entry) || has_code(entry, Code::Held) || has_code(entry, Code::GrantEnded),
    }
}

pub(super) fn has_code(entry: &JournalEntry, code: Code) -> bool {
    entry.reason.as_deref() == Some(code.as_str())
}

pub(super) fn span_ms(entry: &JournalEntry) -> u64 {
    entry.until.0.saturating_sub(entry.at.0)
}

/// The rows for the page of one name. A late renewal or release is both a refusal and the act of a
/// stale holder, and is shown only as the latter.
pub(super) fn without_repeats(entries: &[JournalEntry]) -> Vec<JournalEntry> {
    let mut rows = floods::folded(entries);
    rows.retain(|row| {
        let is_same =
            |it: &JournalEntry| it.kind == JournalKind::StaleHolder && it.token == row.token;
        !(has_code(row, Code::GrantEnded) && entries.iter().any(is_same))
    });
    rows
}

/// A page for the time from `from` to `to`, with a margin.
pub(super) fn around(cx: &Context<'_>, page: &str, from: Time, to: Time) -> Link {
    let from = cx.zone.pinned(Time(from.0.saturating_sub(MARGIN_MS)));
    link(page).with("from", from).with("to", cx.zone.pinned(Time(to.0.saturating_add(MARGIN_MS))))
}

/// What templates ask of an entry.
pub(super) trait EntryText {
    /// The name of its kind, and the tone of that.
    fn title(&self) -> (&'static str, &'static str);

    /// What happened, without the names of locks and clients.
    fn summary(&self) -> String;

    /// How often it happened and how long that took; empty for one event of a moment.
    fn extent(&self) -> String;

    /// Its end, if it lasted. The two times of a crash only enclose its moment.
    fn end(&self) -> Option<Time>;

    /// The service's or the operator's own words, unless the summary has them.
    fn words(&self) -> Option<&str>;

    /// Whether it is an outage that only this node may have had, because it is cut off.
    fn is_unconfirmed(&self) -> bool;

    /// Whether one of its names stands for several, as `report-*` does.
    fn is_pattern(&self, name: &str) -> bool;

    /// Where it leads, and the label of that link.
    fn details_link(&self, cx: &Context<'_>) -> Option<(&'static str, Link)>;

    /// It stays the same while the entry grows.
    fn key(&self) -> String;
}

impl EntryText for JournalEntry {
    fn title(&self) -> (&'static str, &'static str) {
        if has_code(self, Code::OutcomeUnknown) {
            return ("Unknown", "warn");
        }
        if is_pause(self) {
            return PAUSE;
        }
        let (name, _, tone) = names(&self.kind);
        (name, tone)
    }

    fn summary(&self) -> String {
        let node = self.node.unwrap_or_default();
        let reason = self.reason.as_deref().unwrap_or_default();
        let bound = if self.count > 1 { "up to " } else { "" };
        let took = |ms: Option<u64>| format!("{bound}{}", format::duration(ms.unwrap_or_default()));
        match self.kind {
            JournalKind::Outage | JournalKind::Crash if self.others => "Earlier ones".to_owned(),
            JournalKind::Outage if self.is_unconfirmed() => {
                "This node has reached no leader".to_owned()
            }
            JournalKind::Outage if reason == "standstill" => format!("Node {node} stood still"),
            JournalKind::Outage => "No leader".to_owned(),
            JournalKind::Start => format!("Node {node} started"),
            JournalKind::Stop => format!("Node {node} shut down"),
            JournalKind::Crash if reason == "silent" => {
                format!("Node {node} crashed or was cut off, and has not come back")
            }
            JournalKind::Crash => format!("Node {node} crashed"),
            JournalKind::Leader => format!("Node {node} became the leader"),
            JournalKind::Binding | JournalKind::Member | JournalKind::Action => action(self),
            JournalKind::Concern => {
                // The later sentences are advice for the time when it was current.
                let first = self.detail.as_deref().and_then(|words| words.split(". ").next());
                first.unwrap_or(reason).trim_end_matches('.').to_owned()
            }
            JournalKind::StaleHolder => {
                format!("{} {} after its grant had ended", stale_use(reason), took(self.late_ms))
            }
            JournalKind::Expiry => format!("Held for {}, then not renewed", took(self.held_ms)),
            JournalKind::Wait | JournalKind::Timeout => format!("Waited {}", took(self.waited_ms)),
            JournalKind::GaveUp => {
                format!("{}, having waited {}", giving_up(reason), took(self.waited_ms))
            }
            JournalKind::Access if reason == "out_of_scope" => "Outside its scope".to_owned(),
            JournalKind::Access if reason == "not_permitted" => "Not permitted".to_owned(),
            _ => shedding::explain(reason).0.to_owned(),
        }
    }

    fn extent(&self) -> String {
        let times = format::count(self.count, "time");
        let lasted = format::duration(span_ms(self));
        match (self.count, self.end()) {
            (..=1, None) => String::new(),
            (..=1, Some(_)) => format!("for {lasted}"),
            (_, None) => times,
            _ if self.scattered => format!("{times}, with calms between"),
            (_, Some(_)) => format!("{times} in {lasted}"),
        }
    }

    fn end(&self) -> Option<Time> {
        (self.kind != JournalKind::Crash && span_ms(self) >= MOMENT_MS).then_some(self.until)
    }

    fn words(&self) -> Option<&str> {
        match self.kind {
            JournalKind::Outage if self.is_unconfirmed() => {
                Some("Nothing is granted, unless the other nodes serve without it")
            }
            JournalKind::Outage if self.reason.is_some() => Some(
                "It was the leader, but was frozen or could not commit, so nothing was granted",
            ),
            JournalKind::Outage if self.detail.is_none() => {
                Some("Nothing was granted, renewed or released")
            }
            JournalKind::Concern => None,
            // The row already names the holder that the request waited for.
            _ if self.behind.is_some() => None,
            // The API's own sentence is written for a program's log.
            JournalKind::Shed | JournalKind::Refusal if self.binding.is_none() => {
                let (_, meaning) = shedding::explain(self.reason.as_deref().unwrap_or_default());
                if meaning.is_empty() { self.detail.as_deref() } else { Some(meaning) }
            }
            _ => self.detail.as_deref(),
        }
    }

    fn is_unconfirmed(&self) -> bool {
        self.reason.as_deref() == Some("unconfirmed")
    }

    fn is_pattern(&self, name: &str) -> bool {
        (self.others || self.kind == JournalKind::Concern) && name.contains(ANY)
    }

    fn details_link(&self, cx: &Context<'_>) -> Option<(&'static str, Link)> {
        let began = Time(self.at.0.saturating_sub(self.waited_ms.unwrap_or_default()));
        let then = |page| around(cx, page, began, self.until);
        match (self.kind, self.token, &self.resource) {
            (_, Some(token), _) if self.count == 1 || self.late_ms.is_some() => {
                Some(("Token", link("history").with("token", token)))
            }
            (_, _, Some(resource)) if self.waited_ms.is_some() && !self.is_pattern(resource) => {
                Some(("Timeline", then("lock").with("resource", resource)))
            }
            (JournalKind::Outage | JournalKind::Crash, ..) => Some(("Zoom in", then("journal"))),
            (kind, ..) if self.others && cx.value("kind") != kind.as_str() => {
                let domain = self.domain.as_deref()?;
                Some(("Examples", then("journal").with("kind", kind).with("domain", domain)))
            }
            _ => None,
        }
    }

    fn key(&self) -> String {
        let Self { kind, at, reason, node, domain, resource, client_id, token, binding, .. } = self;
        format!("{:?}", (kind, at, reason, node, domain, resource, client_id, token, binding))
    }
}

/// What an operator did, as in "Remove node 3 (refused)". A lock and a binding are linked apart.
fn action(entry: &JournalEntry) -> String {
    let mut words = audit::action_label(entry.reason.as_deref().unwrap_or("change"));
    let is_linked = entry.resource.is_some() || entry.binding.is_some();
    match (entry.node, &entry.target) {
        (Some(id), _) if entry.kind == JournalKind::Member => words += &format!(" {id}"),
        (_, Some(target)) if !is_linked => words += &format!(": {target}"),
        _ => {}
    }
    match &entry.result {
        Some(result) => format!("{words} ({})", audit::result_label(result).0.to_lowercase()),
        None => words,
    }
}

fn stale_use(reason: &str) -> &'static str {
    match reason {
        "renewal" => "Tried to renew",
        "release" => "Tried to release",
        _ => "Failed a fence check",
    }
}

pub(super) fn giving_up(reason: &str) -> &'static str {
    match reason {
        "cancelled" => "Cancelled",
        "lease_ended" => "Lost its lease",
        _ => "Disconnected",
    }
}

/// Identifies a row. A batch can yield several equal entries.
pub(super) fn row_key(entries: &[JournalEntry], index: &usize) -> String {
    let rest = &entries[*index..];
    let alike = rest.iter().take_while(|other| other.at == rest[0].at);
    let key = rest[0].key();
    format!("{key}{}", alike.filter(|other| other.key() == key).count())
}
