//! `GET /v1/audit`: who did what.

use super::bindings::pattern_in;
use super::policies::is_within;
use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::request::Request;
use crate::request::query::bad_cursor;
use leasehold_access::Caller;
use leasehold_convert::to_wire::history::{audit_record, split_rule};
use leasehold_core::Scope;
use leasehold_core::command::Action;
use leasehold_node::{AuditEntry, Failure};
use leasehold_wire::api;
use leasehold_wire::api::pattern::Pattern;

const SKIPPED_AT_ONCE: usize = 1_000;

pub(crate) async fn list(app: &App, request: &Request<'_>) -> Answered {
    let query = request.query()?;
    let before = query.text("cursor").map(|text| text.parse::<u64>());
    let before = before.transpose().map_err(|_| bad_cursor())?;
    let limit = query.limit()?;
    let mut page = app.node.audit(before, limit).await?;
    loop {
        page.value.items =
            shown(app, &request.caller, std::mem::take(&mut page.value.items)).await?;
        // An empty page is the last.
        let next = page.value.next.as_deref().and_then(|text| text.parse().ok());
        let Some(before) = next.filter(|_| page.value.items.is_empty()) else { break };
        page.value = app.node.audit(Some(before), SKIPPED_AT_ONCE).await?.value;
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

/// A team sees that a binding on `**` has changed, because that affects its locks. But it sees the
/// rule only if it could have read the binding, which takes a scope over the whole pattern.
fn with_rule<'a>(entry: &'a AuditEntry, caller: &Caller) -> api::AuditRecord<'a> {
    let mut record = audit_record(entry);
    if let Action::ChangeCatalog { target, .. } = &entry.record.order.action
        && pattern_in(target).is_some_and(|pattern| is_within(&caller.read_scope, pattern))
    {
        record.rule = split_rule(target).1.map(Into::into);
    }
    record
}

/// A caller with a scope sees what anybody did to its locks and domains. Where a record names no
/// resource, it sees its own.
pub(super) async fn shown(
    app: &App,
    caller: &Caller,
    entries: Vec<AuditEntry>,
) -> Result<Vec<AuditEntry>, Failure> {
    let scope = &caller.read_scope;
    if scope.is_whole() {
        return Ok(entries);
    }
    let has_own_name = app.access.has_own_name(caller);
    let mut shown = Vec::new();
    for entry in entries {
        let order = &entry.record.order;
        let is_own = has_own_name && order.by == caller.principal;
        let is_shown = match &order.action {
            Action::ForceRelease { resource, .. } => scope.covers(resource.as_str()),
            Action::SetDomain { domain, .. } => scope.covers_domain(domain),
            Action::RevokeLease { lease } => {
                is_own || app.node.has_revoked_grant(*lease, entry.at_ms, scope).await?
            }
            Action::ChangeCatalog { action, target } if action.ends_with("_binding") => {
                pattern_in(target).is_some_and(|pattern| meets(scope, pattern))
            }
            Action::RefuseCatalog { action, .. } => is_own && action.ends_with("_binding"),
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
