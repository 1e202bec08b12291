//! Adds the actions of operators to a response of `GET /v1/journal`.
//!
//! The *journal* is each node's record of the last week's events. It does not store actions such as
//! a forced release, a change of a policy binding or a change of the members. Those are only in the
//! *audit log*, which is part of the replicated state. This module reads the period from this
//! node's copy of the audit log, and converts the records into journal entries, as far as the
//! caller may see them.

use super::audit;
use crate::app::App;
use leasehold_access::{Caller, Permission};
use leasehold_convert::to_wire;
use leasehold_core::ClientId;
use leasehold_core::command::{Action, ClusterChange};
use leasehold_core::outcome::AuditResult;
use leasehold_core::search::lower_case;
use leasehold_node::{AuditEntry, Failure, Node};
use leasehold_statistics::{Filter, newest_entries};
use leasehold_wire::api::{Journal, JournalEntry, JournalKind, Time, Window};
use std::collections::{BTreeMap, BTreeSet};

/// How far the audit log's clock may be ahead of the journal's. A period that ends now is extended
/// by this much, or it could miss the latest action.
const AHEAD_MS: u64 = 2_000;
/// A change of the cluster has one record for its beginning and one for its result, at most this
/// far apart. Records are read this far beyond both ends of the period, so that both are found.
const RESULT_MS: u64 = 600_000;
/// How many revoked leases are considered for a caller with a *scope*, whose credential is limited
/// to some resources. Each takes a search of the grant history, to learn whether the lease had a
/// lock in that scope.
const REVOCATIONS_MAX: usize = 64;
/// How many forced releases are considered for a filter by client. Each takes a look-up in the
/// grant history, to learn whose grant it was.
const RELEASES_MAX: usize = 256;
/// The kinds of journal entries that audit records become.
const KINDS: [JournalKind; 3] = [JournalKind::Binding, JournalKind::Member, JournalKind::Action];

/// Adds the actions in the period of `journal` that match `filter` and `kinds`, and that the caller
/// may see.
pub(super) async fn add(
    app: &App,
    caller: &Caller,
    journal: &mut Journal,
    filter: &Filter,
    kinds: &[JournalKind],
) -> Result<(), Failure> {
    let is_wanted = |kind: &JournalKind| kinds.is_empty() || kinds.contains(kind);
    // Only forced releases match a client, and only an operator may see them.
    let lists_releases = is_wanted(&JournalKind::Action) && caller.may(Permission::Operate).is_ok();
    if (filter.client.is_some() && !lists_releases) || !KINDS.iter().any(is_wanted) {
        return Ok(());
    }
    let is_running = app.statistics.now().0 < journal.to.0 + AHEAD_MS;
    let to_ms = journal.to.0 + if is_running { AHEAD_MS } else { 0 };
    let read_ms = journal.from.0.saturating_sub(RESULT_MS)..to_ms + RESULT_MS;
    let mut records = app.node.local_audit(read_ms).await?;
    // `capped` tells the client that the response may lack some entries.
    journal.capped |= records.len() >= Node::LOCAL_AUDIT_MAX;
    let beginnings = take_completed_beginnings(&mut records);
    // A change of the cluster is listed with the time of its beginning, so that it precedes its
    // effects.
    let entry = |record: &AuditEntry, is_readable| {
        let mut entry = entry(record, is_readable);
        entry.at = beginnings.get(&record.revision).copied().unwrap_or(entry.at);
        entry
    };
    records.retain(|record| {
        let entry = entry(record, false);
        // A change of members belongs to every period that it reaches into, as an outage does.
        let reaches_in = entry.kind == JournalKind::Member && journal.from < entry.until;
        entry.at.0 < to_ms
            && (journal.from <= entry.at || reaches_in)
            && is_wanted(&entry.kind)
            && matches(filter, &entry)
    });
    if let Some(client) = &filter.client {
        journal.capped |= keep_releases_of(app, caller, client, &mut records).await?;
    }
    let mut readable = BTreeSet::new();
    if caller.may(Permission::Operate).is_ok() {
        if !caller.read_scope.is_whole() {
            journal.capped |= drop_old_revocations(&mut records);
        }
        let shown = audit::shown(app, caller, records.clone()).await?;
        readable.extend(shown.iter().map(|record| record.revision));
    }

    let mut entries = Vec::new();
    for record in &records {
        let is_readable = readable.contains(&record.revision);
        let entry = entry(record, is_readable);
        // These entries are listed even if the caller may not read their records, because other
        // routes show the same changes to any viewer.
        let is_public = entry.kind == JournalKind::Member
            || (entry.kind == JournalKind::Binding && caller.read_scope.is_whole());
        if is_readable || is_public {
            entries.push(entry);
        }
    }
    for kind in KINDS {
        let of_kind = entries.extract_if(.., |entry| entry.kind == kind).collect();
        journal.entries.extend(newest_entries(of_kind, filter.limit.max(Window::CHANGES_MAX)));
    }
    Ok(())
}

/// Merges the two records of each change of the cluster: one for its beginning, and a later one for
/// its result. It removes the beginnings that have a result, and returns their times, keyed by the
/// revision of the result.
fn take_completed_beginnings(newest_first: &mut Vec<AuditEntry>) -> BTreeMap<u64, Time> {
    let mut results = Vec::new();
    let mut beginnings = BTreeMap::new();
    newest_first.retain(|audited| {
        let Action::ChangeCluster { change, .. } = audited.record.order.action else { return true };
        if audited.record.result != AuditResult::Begun {
            results.push((change, audited.revision));
            return true;
        }
        let Some(index) = results.iter().rposition(|it| it.0 == change) else { return true };
        beginnings.insert(results.remove(index).1, entry(audited, false).at);
        false
    });
    beginnings
}

/// Keeps only the newest [`REVOCATIONS_MAX`] revocations of leases. Returns whether it dropped any.
fn drop_old_revocations(newest_first: &mut Vec<AuditEntry>) -> bool {
    let mut count = 0;
    newest_first.retain(|entry| {
        let is_revocation = matches!(entry.record.order.action, Action::RevokeLease { .. });
        count += usize::from(is_revocation);
        !is_revocation || count <= REVOCATIONS_MAX
    });
    count > REVOCATIONS_MAX
}

/// Keeps only the forced releases of the client's grants. Returns whether some may be missing.
///
/// The token of a release that failed may be another team's, so such a record is never kept.
async fn keep_releases_of(
    app: &App,
    caller: &Caller,
    client: &ClientId,
    newest_first: &mut Vec<AuditEntry>,
) -> Result<bool, Failure> {
    let (mut count, mut may_lack_some) = (0, false);
    for audited in std::mem::take(newest_first) {
        let Action::ForceRelease { resource, token, .. } = &audited.record.order.action else {
            continue;
        };
        let is_done = audited.record.result == AuditResult::Done;
        if !is_done || !caller.read_scope.covers(resource.as_str()) {
            continue;
        }
        count += 1;
        if count > RELEASES_MAX {
            return Ok(true);
        }
        let holder = app.node.client_of_grant(*token).await?;
        may_lack_some |= holder.is_none();
        if holder.as_ref() == Some(client) {
            newest_first.push(audited);
        }
    }
    Ok(may_lack_some)
}

/// Converts an audit record. The entry says who acted and why only if the caller may read the
/// record.
fn entry(audited: &AuditEntry, is_readable: bool) -> JournalEntry {
    let record = to_wire::history::audit_record(audited);
    let result = audited.record.result;
    let mut entry = JournalEntry::new(JournalKind::Action, record.happened_at);
    entry.reason = Some(record.action.into_owned());
    entry.token = record.token;
    entry.result = (result != AuditResult::Done).then(|| record.result.into_owned());
    if is_readable {
        entry.target = Some(record.target.into_owned());
        entry.change = record.change.map(Box::new);
        entry.principal = Some(record.principal.into_owned());
        entry.detail = Some(record.reason.into_owned()).filter(|words| !words.is_empty());
    }
    if let Some(name) = audited.changed_binding() {
        entry.kind = JournalKind::Binding;
        entry.binding = Some(name.to_owned());
    }
    match &audited.record.order.action {
        Action::ForceRelease { resource, .. } => {
            entry.domain = Some(resource.domain().to_owned());
            entry.resource = Some(resource.to_string());
        }
        Action::SetDomain { domain, .. } => entry.domain = Some(domain.to_string()),
        Action::ChangeCluster {
            change:
                ClusterChange::Add { node }
                | ClusterChange::Promote { node }
                | ClusterChange::Remove { node },
            ..
        } if result != AuditResult::Refused => {
            entry.kind = JournalKind::Member;
            entry.node = Some(*node);
        }
        _ => {}
    }
    entry
}

fn matches(filter: &Filter, entry: &JournalEntry) -> bool {
    let resource = entry.resource.as_deref();
    let has_text =
        |text: &str| resource.is_some_and(|it| lower_case(it).contains(&*lower_case(text)));
    filter.domain.as_deref().is_none_or(|asked| entry.domain.as_deref() == Some(asked))
        && filter.resource.as_ref().is_none_or(|asked| resource == Some(asked.as_str()))
        && filter.search.as_deref().is_none_or(has_text)
}
