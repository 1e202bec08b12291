//! Builds the lists of `/v1/health` from the journal's recent refusals: the most refused locks, the
//! most denied clients, and the domains with the most shed requests (those refused because of
//! load).
//!
//! In a flood the journal counts some refusals without their names, in entries for which
//! `Entry::is_counting` is true. Those add to the totals, but may be missing from the lists.

use crate::journal::entry::Entry;
use leasehold_wire::api::{Code, DeniedClient, HealthReport, JournalKind, RefusedLock, ShedDomain};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// How far back the lists reach, and the concerns that count recent events. The Prometheus alerts
/// use the same window.
pub(crate) const WINDOW_MS: u64 = 300_000;
/// The most rows in each list: as many as can be read at a glance.
pub(super) const LISTED: usize = 10;

fn is_shed(entry: &Entry) -> bool {
    entry.is(JournalKind::Shed)
}

fn is_denied(entry: &Entry) -> bool {
    entry.event.reason() == Code::PolicyDenied.as_str()
}

fn is_held(entry: &Entry) -> bool {
    entry.event.reason() == Code::Held.as_str()
        || entry.event.reason() == Code::WaitTimeout.as_str()
}

fn is_listed(entry: &Entry) -> bool {
    is_shed(entry) || is_denied(entry) || is_held(entry)
}

fn lock(entry: &Entry) -> Option<&str> {
    Some(entry.shared_names().0).filter(|name| !name.is_empty())
}

fn client(entry: &Entry) -> Option<&str> {
    Some(entry.shared_names().1).filter(|name| !name.is_empty())
}

/// A report with only the totals and the list of shed domains.
pub(crate) fn summary(entries: &[&Entry]) -> HealthReport {
    let mut report = HealthReport::default();
    report.window_ms = WINDOW_MS;
    report.denied = count(entries, is_denied);
    report.shed = count(entries, is_shed);
    for (domain, group) in largest_groups(entries, is_shed, Entry::domain) {
        let mut row = ShedDomain::default();
        row.domain = domain.to_owned();
        row.shed = count(&group, is_shed);
        row.reason = group[0].event.reason().to_owned();
        row.binding = binding(group[0]);
        report.shedding.push(row);
    }
    report
}

/// A report with the totals and all three lists.
pub(crate) fn report(entries: &[&Entry]) -> HealthReport {
    let mut report = summary(entries);
    report.capped = entries.iter().any(|entry| entry.is_counting() && is_listed(entry));
    for (client, group) in largest_groups(entries, is_denied, client) {
        let mut row = DeniedClient::default();
        row.client_id = client.to_owned();
        row.count = count(&group, is_denied);
        row.resource = group[0].resource().map(ToString::to_string);
        row.binding = binding(group[0]);
        report.denials.push(row);
    }
    for (resource, group) in largest_groups(entries, is_listed, lock) {
        let mut row = RefusedLock::default();
        row.resource = resource.to_owned();
        row.refused = count(&group, is_listed);
        row.held = count(&group, is_held);
        row.denied = count(&group, is_denied);
        row.shed = count(&group, is_shed);
        report.most_refused.push(row);
    }
    report
}

/// Counts the acquires that found this lock held.
pub(super) fn held(entries: &[&Entry], name: &str) -> u64 {
    count(entries, |entry| is_held(entry) && lock(entry) == Some(name))
}

fn count(entries: &[&Entry], is_wanted: impl Fn(&Entry) -> bool) -> u64 {
    let wanted = entries.iter().filter(|entry| is_wanted(entry));
    wanted.map(|entry| entry.count).fold(0, u64::saturating_add)
}

fn binding(entry: &Entry) -> Option<String> {
    entry.event.binding().map(str::to_owned)
}

/// Groups the wanted entries by `name_of`, and returns the [`LISTED`] groups with the most events.
/// Each group begins with its newest entry that has its own names, if there is one.
fn largest_groups<'a>(
    entries: &[&'a Entry],
    is_wanted: fn(&Entry) -> bool,
    name_of: fn(&'a Entry) -> Option<&'a str>,
) -> Vec<(&'a str, Vec<&'a Entry>)> {
    let mut wanted: Vec<_> = entries.iter().copied().filter(|entry| is_wanted(entry)).collect();
    wanted.sort_by_key(|entry| (entry.is_counting(), Reverse(entry.until_ms)));
    let mut groups: BTreeMap<&str, Vec<&Entry>> = BTreeMap::new();
    for entry in wanted {
        if let Some(name) = name_of(entry) {
            groups.entry(name).or_default().push(entry);
        }
    }
    let mut groups = Vec::from_iter(groups);
    groups.sort_by_cached_key(|(_, group)| Reverse(count(group, is_wanted)));
    groups.truncate(LISTED);
    groups
}
