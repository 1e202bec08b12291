//! `leasehold journal`: prints the notable events of a period, such as outages, long waits and
//! refusals.
//!
//! The cluster keeps these events for a week. One entry can stand for many similar events, and an
//! entry marked `others` sums up those that were counted without their lock and client.

use crate::duration::{duration, human, ms};
use crate::failure::Failure;
use crate::service::Service;
use crate::table::Table;
use leasehold_wire::api::{Journal, JournalEntry, JournalGap, JournalKind, Window};
use std::time::Duration;

const AFTER: &str = "\
The cluster keeps a week. Events that are alike share a line, unless you name a lock or a client.

Example:
  leasehold journal --last 12h
  leasehold journal --client-id invoice-run --last 7d
  leasehold journal --from 2026-01-31T02:00:00Z --to 2026-01-31T04:00:00Z --kind outage,denial";

/// Show what happened: outages, changes, long waits, expiries and refusals
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER)]
pub(crate) struct Args {
    /// The length of the period up to now, at most 7d
    #[arg(long, value_name = "TIME", value_parser = period, default_value = "24h")]
    last: Duration,
    /// Show the period from this time, such as 02:00, '3 h ago' or 2026-01-31T02:00:00Z
    #[arg(long, value_name = "TIME", conflicts_with = "last")]
    from: Option<String>,
    /// End the period at this time [default: now]
    #[arg(long, value_name = "TIME", requires = "from")]
    to: Option<String>,
    /// Show only events of this domain
    #[arg(long, value_name = "DOMAIN")]
    domain: Option<String>,
    /// Show only events of this lock
    #[arg(long, value_name = "RESOURCE")]
    resource: Option<String>,
    /// Show only events of this client
    #[arg(long, value_name = "LABEL")]
    pub(super) client_id: Option<String>,
    /// Show only events whose lock or client contains this text
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
    /// Show only these kinds: outage, start, stop, crash, leader, member, action, binding, concern,
    /// stale_holder, expiry, wait, timeout, gave_up, denial, shed, refusal or access
    #[arg(long, value_name = "KIND", value_delimiter = ',')]
    kind: Vec<JournalKind>,
    /// The maximum number of events shown with their lock and client; the rest are counted
    #[arg(long, value_name = "N", default_value_t = 100)]
    limit: u64,
}

/// Parses `--last`.
fn period(text: &str) -> Result<Duration, String> {
    let length = duration(text)?;
    if (Window::MIN_MS..=Journal::KEPT_MS).contains(&ms(length)) {
        Ok(length)
    } else {
        Err("use a time from 10s to 7d, which is all that the cluster keeps".to_owned())
    }
}

pub(crate) async fn run(given: &Args, service: &Service) -> Result<(), Failure> {
    let window_ms = given.from.is_none().then(|| ms(given.last).to_string());
    let kinds: Vec<_> = given.kind.iter().map(|kind| kind.as_str()).collect();
    let kinds = (!kinds.is_empty()).then(|| kinds.join(","));
    let limit = given.limit.to_string();
    let [from, to] = super::instant::period(given.from.as_deref(), given.to.as_deref())?;
    let query = [
        ("window_ms", window_ms.as_deref()),
        ("from", from.as_deref()),
        ("to", to.as_deref()),
        ("domain", given.domain.as_deref()),
        ("resource", given.resource.as_deref()),
        ("client_id", given.client_id.as_deref()),
        ("search", given.search.as_deref()),
        ("kind", kinds.as_deref()),
        ("limit", Some(limit.as_str())),
    ];
    let is_by_name =
        given.resource.is_some() || given.client_id.is_some() || given.search.is_some();
    let journal = service.get::<Journal>("/v1/journal", &query).await?;
    service.show(&journal, |journal| render(journal, is_by_name))
}

fn render(journal: &Journal, is_by_name: bool) -> String {
    let journal = journal.clone().merged();
    let table = Table::of(&journal.entries)
        .column("TIME", |one| one.at)
        .column("WHAT", |one| one.kind)
        .column("COUNT", |one| one.count)
        .optional("LOCK", lock)
        .optional("CLIENT", |one| one.client_id.as_deref())
        .column("DETAILS", details)
        .table();
    let mut lines = vec![format!("From {} to {}:", journal.from, journal.to)];
    lines.push(table.text_or("Nothing is on record."));
    lines.extend(journal.gaps.iter().map(gap));
    // A flood is the usual cause of `capped`. An `others` entry in the table shows that already,
    // but a search by name finds only some of those entries.
    if journal.capped && (is_by_name || !journal.entries.iter().any(|one| one.others)) {
        lines.push(
            "A flood was counted without its names, or not all actions of operators could be \
             searched. So some events may be missing."
                .to_owned(),
        );
    }
    for node in &journal.missing_nodes {
        lines.push(format!("Node {node} does not answer, so its newest events may be missing."));
    }
    lines.join("\n")
}

/// The text of an entry's `LOCK` column.
fn lock(entry: &JournalEntry) -> Option<String> {
    match &entry.domain {
        Some(domain) if entry.others => Some(format!("(others in {domain})")),
        None if entry.others => Some("(others)".to_owned()),
        _ => entry.resource.clone(),
    }
}

fn details(entry: &JournalEntry) -> String {
    let lasted_ms = entry.until.0.saturating_sub(entry.at.0);
    let holder = if entry.kind == JournalKind::Timeout { "then held by" } else { "behind" };
    let is_action_without_lock = entry.kind == JournalKind::Action && entry.resource.is_none();
    // The queue keeps the place of a waiter that has disconnected for some time.
    let waited = if entry.kind == JournalKind::GaveUp { "left the queue after" } else { "waited" };
    // A concern can stay for minutes after the last of the failures that it reports.
    let lasted = if entry.kind == JournalKind::Concern { "reported for" } else { "for" };
    let length =
        if entry.at_least { format!("at least {}", human(lasted_ms)) } else { rounded(lasted_ms) };
    // The concern about unreachable members names its nodes, and says which did not answer.
    let text_names_nodes = entry.reason.as_deref() == Some("members_unreachable");
    let node = if text_names_nodes { None } else { entry.node };
    // Of several events, the journal keeps the longest time and any one token. Only the uses of a
    // stale holder all have the same token.
    let up_to = if entry.count > 1 { "up to " } else { "" };
    let has_one_token = entry.count == 1 || entry.kind == JournalKind::StaleHolder;
    let parts = [
        entry.reason.clone(),
        // A node that dies also ends the connections of its waiters.
        (entry.reason.as_deref() == Some("disconnected")).then(|| "at either side".to_owned()),
        entry.operation.map(|operation| operation.to_string()),
        // An `others` entry only counts events, which may lie far apart.
        (entry.others && lasted_ms >= 1_000)
            .then(|| format!("at various times until {}", entry.until)),
        node.map(|id| format!("node {id}")),
        entry.binding.as_ref().map(|name| format!("binding {name}")),
        if is_action_without_lock { entry.target.clone() } else { None },
        entry.principal.as_ref().map(|name| format!("by {name}")),
        entry.result.clone(),
        (entry.kind == JournalKind::Crash && !entry.others).then(|| moment_of_crash(entry)),
        (lasted_ms >= 1_000 && entry.kind != JournalKind::Crash && !entry.others)
            .then(|| format!("{lasted} {length}")),
        entry.waited_ms.map(|ms| format!("{waited} {up_to}{}", rounded(ms))),
        entry.behind.as_ref().map(|client| format!("{holder} {client}")),
        entry.held_ms.map(|ms| format!("held {up_to}{}", rounded(ms))),
        entry.late_ms.map(|ms| format!("{up_to}{} late", rounded(ms))),
        if has_one_token { entry.token.map(|token| format!("token {token}")) } else { None },
        // For a wait behind another client, `detail` would only repeat the time and that client.
        if entry.behind.is_some() { None } else { entry.detail.clone() },
        entry.has_changing_text().then(|| "as last reported".to_owned()),
    ];
    parts.into_iter().flatten().collect::<Vec<_>>().join(", ")
}

/// Like [`human`], which rounds down, but to the nearest tenth of a second or second. A grant that
/// expired after 1,993 ms would otherwise seem to have ended before its TTL of 2 s.
fn rounded(ms: u64) -> String {
    let step_ms = match ms {
        ..1_000 => 1,
        1_000..10_000 => 100,
        _ => 1_000,
    };
    human(ms.saturating_add(step_ms / 2) / step_ms * step_ms)
}

/// Says how little is known of a crash, whose time in the table is only the node's last record.
fn moment_of_crash(crash: &JournalEntry) -> String {
    match crash.reason {
        Some(_) => "may have crashed, shut down or been cut off at this time or later".to_owned(),
        None => format!("stopped working by {} at the latest", crash.until),
    }
}

/// Describes a period for which the journal is incomplete.
fn gap(gap: &JournalGap) -> String {
    let what = match gap.node {
        Some(node) if gap.leader => format!("The record of the leader, node {node}, is lost"),
        Some(node) => format!("The refusals that node {node} sent are lost"),
        None => "Nothing was recorded".to_owned(),
    };
    format!("{what} from {} to {}.", gap.from, gap.to)
}

#[cfg(test)]
mod tests {
    use super::*;
    use leasehold_wire::api::Time;

    #[test]
    fn the_figures_of_one_event_do_not_pass_for_those_of_several() {
        let mut wait = JournalEntry::new(JournalKind::Wait, Time(0));
        wait.waited_ms = Some(40_000);
        wait.token = Some(17);
        assert_eq!(details(&wait), "waited 40s, token 17");
        wait.count = 3;
        assert_eq!(details(&wait), "waited up to 40s");
    }

    #[test]
    fn a_capped_journal_is_not_blamed_on_a_flood_alone() {
        let mut journal = Journal::new(Time(0), Time(60_000), Time(0));
        journal.capped = true;
        assert!(render(&journal, false).contains("or not all actions of operators"));
    }

    #[test]
    fn a_time_is_rounded_unless_it_is_a_lower_bound() {
        let mut expiry = JournalEntry::new(JournalKind::Expiry, Time(0));
        expiry.held_ms = Some(1_993);
        assert_eq!(details(&expiry), "held 2s");
        let mut outage = JournalEntry::new(JournalKind::Outage, Time(0));
        outage.until = Time(18_700);
        assert_eq!(details(&outage), "for 19s");
        outage.at_least = true;
        assert_eq!(details(&outage), "for at least 18s");
    }

    #[test]
    fn the_last_record_of_a_silent_node_does_not_pass_for_its_crash() {
        let mut silence = JournalEntry::new(JournalKind::Crash, Time(0));
        silence.reason = Some("silent".to_owned());
        assert!(details(&silence).ends_with("cut off at this time or later"));
    }
}
