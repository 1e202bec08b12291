//! The list of the changes that the charts mark. The audit says who changed a binding, and how.

use super::prelude::*;
use crate::chart::describe;
use api::{AuditRecord, Change, ChangeKind, Page, Time, Window};

/// Three times the most marks of bindings, because other records lie between theirs.
const RECORDS_READ: usize = 3 * Window::CHANGES_MAX;

pub(super) struct ChangeRow {
    pub(super) at: Time,
    pub(super) letter: char,
    pub(super) sentence: String,
    /// Why it was done, or empty.
    pub(super) reason: String,
    pub(super) href: Option<String>,
}

/// Newest first. Without the audit, a row says only that its binding changed.
pub(super) async fn list(cx: &Context<'_>, window: &Window) -> Vec<ChangeRow> {
    let mut records = Vec::new();
    if cx.may("audit") && window.changes.iter().any(|it| it.kind == ChangeKind::Binding) {
        let call = cx.get("/v1/audit").query("limit", RECORDS_READ);
        let page: Block<Page<'_, AuditRecord<'_>>> = call.send().await;
        records = page.map(|page| page.items).unwrap_or_default();
    }
    let mut rows = Vec::new();
    for change in window.changes.iter().rev() {
        let mut row = ChangeRow::of(cx, change);
        if let Some(index) = records.iter().position(|record| is_about(record, change)) {
            row.explain(&records.remove(index));
        }
        rows.push(row);
    }
    rows
}

/// Whether a source of the rows may have reached its bound.
pub(super) fn may_be_cut(rows: &[ChangeRow]) -> bool {
    rows.len() >= Window::CHANGES_MAX
}

fn is_about(record: &AuditRecord<'_>, change: &Change) -> bool {
    change.kind == ChangeKind::Binding
        && record.happened_at == change.at
        && record.result == "done"
        && record.action.ends_with("_binding")
        && record.target.split(' ').next() == Some(change.name.as_str())
}

impl ChangeRow {
    fn of(cx: &Context<'_>, change: &Change) -> Self {
        let (letter, sentence) = describe(change);
        let name = segment(&change.name);
        let href = match change.kind {
            ChangeKind::Binding => Some(format!("binding?name={name}")),
            _ => cx.may("cluster").then(|| format!("cluster#node-{name}")),
        };
        Self { at: change.at, letter, sentence, reason: String::new(), href }
    }

    fn explain(&mut self, record: &AuditRecord<'_>) {
        let verb = match &*record.action {
            "delete_binding" => "deleted",
            "rollback_binding" => "rolled back",
            _ => "saved",
        };
        self.sentence = format!("{} {verb} the binding {}", record.principal, record.target);
        self.reason = record.reason.to_string();
        if record.action == "delete_binding" {
            self.href = Some("audit".to_owned());
        }
    }
}
