//! `GET /v1/audit`: who did what.

use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::caller::Caller;
use crate::request::Request;
use crate::request::query::bad_cursor;
use crate::to_wire;
use leasehold_core::command::Action;
use leasehold_node::AuditEntry;
use leasehold_wire as wire;

const SKIPPED_AT_ONCE: usize = 1_000;

pub(crate) async fn list(app: &App, request: &Request<'_>) -> Answered {
    let query = request.query()?;
    let before = query.text("cursor").map(|text| text.parse::<u64>());
    let before = before.transpose().map_err(|_| bad_cursor())?;
    let limit = query.limit()?;
    let mut page = app.node.audit(before, limit).await?;
    loop {
        page.value.items.retain(|entry| is_within(entry, &request.caller));
        // An empty page is the last.
        let next = page.value.next.as_deref().and_then(|text| text.parse().ok());
        let Some(before) = next.filter(|_| page.value.items.is_empty()) else { break };
        page.value = app.node.audit(Some(before), SKIPPED_AT_ONCE).await?.value;
    }
    if page.value.items.len() > limit {
        page.value.items.truncate(limit);
        page.value.next = page.value.items.last().map(|last| last.revision.to_string());
    }
    let shape = wire::Page {
        items: page.value.items.iter().map(to_wire::history::audit_record).collect(),
        next_cursor: page.value.next.as_deref().map(Into::into),
        total: None,
    };
    Ok(Answer::json(&shape).at(page.revision).no_store())
}

/// A caller with a scope sees what was done to its locks and domains, and its own changes.
fn is_within(entry: &AuditEntry, caller: &Caller) -> bool {
    let (order, scope) = (&entry.record.order, &caller.read_scope);
    match &order.action {
        Action::ForceRelease { resource, .. } => scope.covers(resource.as_str()),
        Action::SetDomain { domain, .. } => scope.covers_domain(domain),
        _ => scope.is_whole() || order.by == caller.principal,
    }
}
