//! The audit records, and their export.

use super::grants::cell;
use super::prelude::*;
use crate::csv::ROWS_MAX;

#[derive(Template)]
#[template(path = "locks/audit.html")]
struct Audit<'a> {
    cx: &'a Context<'a>,
    records: Block<List<wire::AuditRecord<'a>>>,
}

pub(super) async fn list(cx: &Context<'_>) -> Reply {
    cx.page(Audit { cx, records: cx.get("/v1/audit").list().await })
}

fn action_label(action: &str) -> String {
    match action {
        "force_release_now" => "Force-release now".to_owned(),
        "force_release_drain" => "Drain".to_owned(),
        "rollback_binding" => "Roll back binding".to_owned(),
        _ => action.replace('_', " "),
    }
}

/// The word and its tone.
fn result_label(result: &str) -> (&str, &'static str) {
    match result {
        "done" => ("Done", "ok"),
        "begun" => ("Begun", ""),
        "refused" => ("Refused", "warn"),
        "not_live" => ("Not held", "warn"),
        "no_lease" => ("No lease", "warn"),
        "version_differs" => ("Conflict", "warn"),
        "full" => ("At limit", "warn"),
        other => (other, ""),
    }
}

pub(super) async fn export(cx: &Context<'_>) -> Reply {
    let records = cx.get("/v1/audit").all::<wire::AuditRecord<'_>>(ROWS_MAX).await?;
    let rows = records.into_iter().map(|record| {
        [
            cell(record.happened_at),
            cell(record.action),
            cell(record.target),
            cell(record.token),
            cell(record.result),
            cell(record.reason),
            cell(record.principal),
            cell(record.source),
        ]
    });
    cx.csv(
        ["happened_at", "action", "target", "token", "result", "reason", "principal", "source"],
        rows,
    )
}
