//! Turns entries of the journal into the words, colours and links that pages show, and chooses the
//! entries for a summary.
//!
//! The *journal* is the record of statistics and notable events that every node keeps for a week.
//! An entry stands for one event, or for `count` similar events from `at` to `until`. Of a flood,
//! the journal keeps a few examples, and one entry with the flag `others` that counts the rest.
//!
//! A *tone* is the CSS class that gives a word its colour: `ok`, `info`, `warn`, `bad` or none. A
//! *pause* is the denial by a policy that tells the client when to come back. A *stale holder* is a
//! client that uses a grant after it has ended.

use super::prelude::*;
use super::{audit, floods, shedding};
use api::{Code, Journal, JournalEntry, JournalKind, Problem, Time};
use leasehold_util::name_form::ANY;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

/// The `limit` with which a summary reads the journal. It is meant to be enough for one entry of
/// each cause.
pub(super) const READ: u64 = 50;
/// The filter for the kinds of entry that are changes, and so may explain a sudden shift in a
/// chart.
pub(super) const CHANGES: &str = "outage,crash,member,action,binding,leader,stop,start";
/// The filter for the kinds of entry in which a client was refused or did not get its lock.
pub(super) const REFUSALS: &str = "timeout,gave_up,denial,access,shed,refusal";
/// The prefixes of the operators' actions that hurt clients: forced releases, revocations, and
/// `hold`, which stops all new grants for a time and is unrelated to a policy's pause.
const HARSH_ACTIONS: [&str; 3] = ["force_release", "revoke", "hold"];
/// The concerns that stay for minutes or hours after the last of the failures that they report.
const LINGERING: [&str; 3] = ["expiries", "grants_lost", "policy_denies"];
/// A link to an event shows this much time on each side of it.
const MARGIN_MS: u64 = 120_000;
/// Times are shown in whole seconds, so an entry that is shorter than this is shown without an end.
const MOMENT_MS: u64 = 1_000;
/// Events of the cluster, and concerns, belong together only if they follow each other this closely.
const BRIEF_CALM_MS: u64 = 15_000;
/// The name and the tone of a pause.
const PAUSE: (&str, &str) = ("Paused", "info");

/// For a kind of entry: the label of one event, the label of a list of such events, and the tone.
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
        // The labels blame nobody, because a leader that goes away also ends its waiters' calls.
        JournalKind::GaveUp => ("Broken off", "Waits broken off", "warn"),
        JournalKind::Refusal => ("Refused", "Other refusals", ""),
        JournalKind::Binding => ("Binding", "Changes of bindings", ""),
        JournalKind::Leader => ("New leader", "Changes of leader", ""),
        JournalKind::Stop => ("Stop", "Stops", ""),
        JournalKind::Start => ("Start", "Starts", ""),
        _ => ("Event", "Other events", ""),
    }
}

/// The label for a list of entries like this one.
pub(super) fn plural(entry: &JournalEntry) -> &'static str {
    if is_pause(entry) { "Pauses" } else { names(&entry.kind).1 }
}

/// Counts the events of each kind, worst kind first, with pauses apart from other denials. Each row
/// has the label, the kind, the tone and the count.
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

/// Whether a policy has told the client to come back later. The API lists that among the denials,
/// but the policy works as intended, so pages do not show it as trouble.
pub(super) fn is_pause(entry: &JournalEntry) -> bool {
    entry.reason.as_deref() == Some(Problem::NOT_YET)
}

/// Whether the event has hurt a client or a node.
pub(super) fn is_harm(entry: &JournalEntry) -> bool {
    use JournalKind::{
        Access, Concern, Crash, Denial, Expiry, GaveUp, Outage, Shed, StaleHolder, Timeout,
    };
    match entry.kind {
        Outage | Crash | Shed | StaleHolder | Expiry | Access | Timeout | Concern | GaveUp => true,
        Denial => !is_pause(entry),
        _ => false,
    }
}

/// Whether the entry is about a node that has not been heard of since. The API lists that among the
/// crashes, but nobody knows for how long the node went on running.
pub(super) fn is_presumed_crash(entry: &JournalEntry) -> bool {
    entry.kind == JournalKind::Crash && entry.reason.as_deref() == Some("silent")
}

/// Whether the entry is a start, a stop, a crash, or a change of the leader or the members.
pub(super) fn is_cluster_change(entry: &JournalEntry) -> bool {
    use JournalKind::{Crash, Leader, Member, Start, Stop};
    let is_transfer = entry.reason.as_deref() == Some("transfer_leadership");
    !entry.others && (is_transfer || matches!(entry.kind, Crash | Leader | Member | Start | Stop))
}

/// Whether `entry` belongs together with like events during `time`. It does unless a calm or an
/// outage lies between them. This is the one rule by which pages fold events.
pub(super) fn is_near(journal: &Journal, time: Range<Time>, entry: &JournalEntry) -> bool {
    let is_brief =
        is_cluster_change(entry) || entry.is_unavailable() || entry.kind == JournalKind::Concern;
    let calm_ms = if is_brief { BRIEF_CALM_MS } else { JournalEntry::CALM_MS };
    let pause = time.end.min(entry.until)..=time.start.max(entry.at);
    pause.end().0.saturating_sub(pause.start().0) <= calm_ms
        && !journal.outage_starts.iter().any(|start| pause.contains(start))
}

/// The length of the entry. If that is only a lower bound, it says so and is rounded down.
fn length(entry: &JournalEntry) -> String {
    let ms = span_ms(entry);
    if entry.at_least {
        format!("at least {}", format::duration(ms - ms % MOMENT_MS))
    } else {
        format::duration(ms)
    }
}

/// Chooses at most `rows` entries for a summary, worst first. Each kind gets one row before any
/// kind gets a second, so that a frequent kind does not hide a rare one. Only outages may take up
/// to half of the rows at once. Call `Journal::merged` first, or the operators' actions, which the
/// API lists separately, are missing.
pub(super) fn worst(journal: &Journal, rows: usize) -> Vec<JournalEntry> {
    let mut entries = floods::folded(journal);
    entries.retain(|entry| !is_routine(entry));
    entries.sort_by_key(|it| (it.kind.rank(), Reverse((it.waited_ms, it.count, span_ms(it)))));
    // The round in which an entry is chosen: 0 for the first of its kind, 1 for the second, and so
    // on.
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

/// Whether a summary leaves the entry out, because it hurts nobody or only repeats the entry of a
/// stale holder.
fn is_routine(entry: &JournalEntry) -> bool {
    let reason = entry.reason.as_deref().unwrap_or_default();
    match entry.kind {
        JournalKind::Start | JournalKind::Stop | JournalKind::Leader => true,
        JournalKind::Action => !HARSH_ACTIONS.iter().any(|start| reason.starts_with(start)),
        _ if reason == Problem::ALREADY_RAN => true,
        _ => is_pause(entry) || has_code(entry, Code::Held) || has_code(entry, Code::GrantEnded),
    }
}

pub(super) fn has_code(entry: &JournalEntry, code: Code) -> bool {
    entry.reason.as_deref() == Some(code.as_str())
}

pub(super) fn span_ms(entry: &JournalEntry) -> u64 {
    entry.until.0.saturating_sub(entry.at.0)
}

/// The rows to list, with each flood folded into one row. The journal records a late renewal or
/// release twice, as a refusal and as the act of a stale holder. Only the latter is kept.
pub(super) fn without_repeats(journal: &Journal) -> Vec<JournalEntry> {
    let mut rows = floods::folded(journal);
    rows.retain(|row| {
        let is_same =
            |it: &JournalEntry| it.kind == JournalKind::StaleHolder && it.token == row.token;
        !(has_code(row, Code::GrantEnded) && journal.entries.iter().any(is_same))
    });
    rows
}

/// A link to `page` for the time from `from` to `to`, with a margin on each side.
pub(super) fn around(cx: &Context<'_>, page: &str, from: Time, to: Time) -> Link {
    let from = cx.zone.pinned(Time(from.0.saturating_sub(MARGIN_MS)));
    link(page).with("from", from).with("to", cx.zone.pinned(Time(to.0.saturating_add(MARGIN_MS))))
}

/// The texts and links that templates show for an entry of the journal.
pub(super) trait EntryText {
    /// The label of the entry's kind, and the tone of that label.
    fn title(&self) -> (&'static str, &'static str);

    /// What happened, without the names of locks and clients.
    fn summary(&self) -> String;

    /// How often the event happened and over what time, as in `3 times in 10 s`. It is empty for a
    /// single, brief event.
    fn extent(&self) -> String;

    /// The end of the entry, if it lasted a second or more. A crash has no end: its two times are
    /// only the earliest and the latest moment at which it can have happened.
    fn end(&self) -> Option<Time>;

    /// The explanation to show below the summary, such as the message of a policy or an operator's
    /// reason. It is `None` if it would repeat what the row already says.
    fn words(&self) -> Option<&str>;

    /// Whether this is an outage that only this node may have had, because it may be cut off from
    /// nodes that still serve.
    fn is_unconfirmed(&self) -> bool;

    /// Whether a lock or client name of this entry is a pattern for several names, as `report-*`
    /// is. A pattern has no page to link to.
    fn is_pattern(&self, name: &str) -> bool;

    /// The label and the target of the button that leads to more about the entry.
    fn details_link(&self, cx: &Context<'_>) -> Option<(&'static str, Link)>;

    /// Identifies the entry across refreshes of the page. It does not change when the entry counts
    /// further events.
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
            JournalKind::Outage
            | JournalKind::Crash
            | JournalKind::Start
            | JournalKind::Stop
            | JournalKind::Leader
                if self.others =>
            {
                "Earlier ones".to_owned()
            }
            JournalKind::Outage if self.is_unconfirmed() => {
                "This node has reached no leader".to_owned()
            }
            JournalKind::Outage if reason == "standstill" => format!("Node {node} stood still"),
            JournalKind::Outage => "No leader".to_owned(),
            JournalKind::Start => format!("Node {node} started"),
            JournalKind::Stop => format!("Node {node} shut down"),
            JournalKind::Crash if is_presumed_crash(self) => {
                format!("Node {node} went silent, and has not come back")
            }
            JournalKind::Crash => format!("Node {node} crashed"),
            JournalKind::Leader => format!("Node {node} became the leader"),
            JournalKind::Binding | JournalKind::Member | JournalKind::Action => action(self),
            JournalKind::Concern => {
                self.detail.as_deref().unwrap_or(reason).trim_end_matches('.').to_owned()
            }
            JournalKind::StaleHolder => {
                format!("{} {} after its grant had ended", stale_use(reason), took(self.late_ms))
            }
            JournalKind::Expiry => {
                format!("Not renewed, and expired {} after its grant", took(self.held_ms))
            }
            JournalKind::Wait | JournalKind::Timeout => format!("Waited {}", took(self.waited_ms)),
            JournalKind::GaveUp => {
                format!("{}, and left the queue after {}", giving_up(reason), took(self.waited_ms))
            }
            JournalKind::Access if reason == "out_of_scope" => "Outside its scope".to_owned(),
            JournalKind::Access if reason == "not_permitted" => "Not permitted".to_owned(),
            JournalKind::Access if reason == Problem::TLS => "Sent without TLS".to_owned(),
            _ => shedding::explain(reason).0.to_owned(),
        }
    }

    fn extent(&self) -> String {
        let times = format::count(self.count, "time");
        let lasted = length(self);
        match (self.count, self.end()) {
            (..=1, None) => String::new(),
            // A concern can stay for minutes after the last of the failures that it reports.
            (..=1, Some(_)) if self.kind == JournalKind::Concern => {
                format!("reported for {lasted}")
            }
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
            JournalKind::Crash if is_presumed_crash(self) => {
                Some("It may have crashed, shut down or been cut off")
            }
            // Members ask each other every 2 s, and wait 1 s for the response.
            JournalKind::Concern if self.reason.as_deref() == Some("members_unreachable") => {
                Some("As last reported. A silence is noticed up to 4 s late")
            }
            JournalKind::Concern
                if LINGERING.iter().any(|it| self.reason.as_deref() == Some(it)) =>
            {
                Some(
                    "As reported at the end of this time. The failures that it counts may be older than its start",
                )
            }
            JournalKind::Concern => self.has_changing_text().then_some("As last reported"),
            JournalKind::GaveUp if self.reason.as_deref() == Some("disconnected") => Some(
                "Its connection to the leader ended, at either side. The queue may have kept its place for some seconds more",
            ),
            JournalKind::Expiry if self.held_in_outage => {
                Some("It was held during an outage, which extends every lease")
            }
            // The messages of several pauses differ in the time that is left.
            _ if is_pause(self) && self.count > 1 => None,
            // The row already names the holder that the request waited for.
            _ if self.behind.is_some() => None,
            // The API's message is written for the log of a client, so the dashboard's own
            // explanation of the reason is preferred.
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
        self.others && name.contains(ANY)
    }

    fn details_link(&self, cx: &Context<'_>) -> Option<(&'static str, Link)> {
        let began = Time(self.at.0.saturating_sub(self.waited_ms.unwrap_or_default()));
        let then = |page| around(cx, page, began, self.until);
        let reason = self.reason.as_deref().unwrap_or_default();
        match (self.kind, self.token, &self.resource) {
            (_, _, resource) if reason.starts_with("job_") || reason == Problem::ALREADY_RAN => {
                let name = resource.as_deref().filter(|name| !self.is_pattern(name));
                Some(("Job", link("jobs").with("resource", name.unwrap_or_default())))
            }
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

/// What an operator did, as in "Remove node 3 (refused)". If the target is a lock or a binding, it
/// is left out, because the template shows it as a link.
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

/// Identifies a row across refreshes of the page. A batch request can cause several equal entries,
/// so the key of the entry is followed by its number among them, counted from the end of the list.
pub(super) fn row_key(entries: &[JournalEntry], index: &usize) -> String {
    let rest = &entries[*index..];
    let alike = rest.iter().take_while(|other| other.at == rest[0].at);
    let key = rest[0].key();
    format!("{key}{}", alike.filter(|other| other.key() == key).count())
}
