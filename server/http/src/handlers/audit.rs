//! `GET /v1/audit`: lists the audit log, which records the administrative actions and who took
//! them.
//!
//! A caller with a *scope* (a credential that is limited to some resources) sees only the records
//! that concern that scope.

use super::grants::stamps;
use super::policies::is_within;
use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::request::Request;
use crate::request::query::bad_cursor;
use leasehold_access::Caller;
use leasehold_convert::to_wire::history::audit_record;
use leasehold_core::Scope;
use leasehold_core::command::{Action, BindingChange};
use leasehold_node::{AuditEntry, Failure};
use leasehold_wire::api;
use leasehold_wire::api::pattern::Pattern;

/// How many records are read at a time after a page in which the caller may see none.
const SKIPPED_AT_ONCE: usize = 1_000;

pub(crate) async fn list(app: &App, request: &Request<'_>) -> Answered {
    let query = request.query()?;
    let before = query.text("cursor").map(|text| text.parse::<u64>());
    let before = before.transpose().map_err(|_| bad_cursor())?;
    let limit = query.limit()?;
    let [_, from_ms, to_ms] = stamps(app, &query)?;
    let period = from_ms.unwrap_or(0)..=to_ms.unwrap_or(u64::MAX);
    let mut page = app.node.audit(period.clone(), before, limit).await?;
    loop {
        page.value.items =
            shown(app, &request.caller, std::mem::take(&mut page.value.items)).await?;
        // If the caller may see none of these records, read on, so that only the last page can be
        // empty.
        let next = page.value.next.as_deref().and_then(|text| text.parse().ok());
        let Some(before) = next.filter(|_| page.value.items.is_empty()) else { break };
        page.value = app.node.audit(period.clone(), Some(before), SKIPPED_AT_ONCE).await?.value;
    }
    if page.value.items.len() > limit {
        page.value.items.truncate(limit);
        page.value.next = page.value.items.last().map(|last| last.revision.to_string());
    }
    let shape = api::Page {
        items: page.value.items.iter().map(|entry| with_rule(entry, &request.caller)).collect(),
        next_cursor: page.value.next.as_deref().map(Into::into),
        total: None,
    };
    Ok(Answer::json(&shape).at(page.revision).no_store())
}

/// Converts a record. A *binding* applies a policy to a pattern of locks. For a change of one, this
/// adds the binding's *rule* (its settings) only if the caller's scope covers the binding's whole
/// pattern, as reading the binding itself requires. So a team sees that a binding on `**` has
/// changed, because that affects its locks, but does not see the rule.
pub(super) fn with_rule<'a>(entry: &'a AuditEntry, caller: &Caller) -> api::AuditRecord<'a> {
    let mut record = audit_record(entry);
    if let Some(change) = entry.record.order.action.binding_change()
        && is_within(&caller.read_scope, change.pattern)
    {
        record.rule = change.rule.map(Into::into);
    }
    record
}

/// Keeps the records that the caller may see. A caller with a scope sees what anybody did to its
/// locks, its domains and the bindings that affect them. It also sees its own revocations of
/// leases, and its own changes of bindings that were refused.
pub(super) async fn shown(
    app: &App,
    caller: &Caller,
    entries: Vec<AuditEntry>,
) -> Result<Vec<AuditEntry>, Failure> {
    let scope = &caller.read_scope;
    if scope.is_whole() {
        return Ok(entries);
    }
    // A record names only the principal (the identity) that acted. If a credential with a wider
    // scope has the same principal, the record may not be this caller's, and `has_own_name` is
    // false.
    let has_own_name = app.access.has_own_name(caller);
    let mut shown = Vec::new();
    for entry in entries {
        let order = &entry.record.order;
        let is_own = has_own_name && order.by == caller.principal;
        let is_shown = match &order.action {
            Action::ForceRelease { resource, .. } | Action::ForgetJob { resource } => {
                scope.covers(resource.as_str())
            }
            Action::SetDomain { domain, .. } => scope.covers_domain(domain),
            Action::RevokeLease { lease } => {
                is_own || app.node.has_revoked_grant(*lease, entry.at_ms, scope).await?
            }
            Action::ChangeCatalog { .. } => {
                order.action.binding_change().is_some_and(|change| meets(scope, change.pattern))
            }
            Action::RefuseCatalog { action, .. } => is_own && BindingChange::is_action(action),
            _ => false,
        };
        if is_shown {
            shown.push(entry);
        }
    }
    Ok(shown)
}

/// Whether a pattern matches some resource of a scope.
fn meets(scope: &Scope, pattern: &str) -> bool {
    let Ok(pattern) = Pattern::parse(pattern) else { return false };
    scope.parts().any(|part| {
        if part.ends_with('/') {
            Pattern::parse(&format!("{part}**")).is_ok_and(|all| all.overlaps(&pattern))
        } else {
            pattern.matches(part)
        }
    })
}
