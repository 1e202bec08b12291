//! The audit records, and their export.

use super::grants::cell;
use super::prelude::*;
use crate::csv::ROWS_MAX;
use std::collections::HashSet;

#[derive(Template)]
#[template(path = "locks/audit.html")]
struct Audit<'a> {
    cx: &'a Context<'a>,
    records: Block<List<api::AuditRecord<'a>>>,
}

pub(super) async fn list(cx: &Context<'_>) -> Reply {
    let mut records = cx.get("/v1/audit").list().await;
    if let Ok(list) = &mut records {
        drop_completed_starts(&mut list.items);
    }
    cx.page(Audit { cx, records })
}

/// A change of the cluster has a record of its start, which matters only while it has no result.
fn drop_completed_starts(newest_first: &mut Vec<api::AuditRecord<'_>>) {
    let mut completed = HashSet::new();
    newest_first.retain(|record| {
        let change = (record.action.clone(), record.target.clone());
        if record.result == "begun" {
            return !completed.remove(&change);
        }
        completed.insert(change);
        true
    });
}

pub(super) fn action_label(action: &str) -> String {
    match action {
        "force_release_drain" => "Force release by drain".to_owned(),
        "rollback_binding" => "Roll back binding".to_owned(),
        "close_cluster" => "Require credentials".to_owned(),
        "hold" => "Pause grants".to_owned(),
        "lift_hold" => "Resume grants".to_owned(),
        _ => format::capital(&action.replace('_', " ")),
    }
}

/// The word and its tone.
pub(super) fn result_label(result: &str) -> (&str, &'static str) {
    match result {
        "done" => ("Done", "ok"),
        "begun" => ("Begun", "warn"),
        "refused" => ("Refused", "warn"),
        "not_live" => ("Not held", "warn"),
        "no_lease" => ("No lease", "warn"),
        "version_differs" => ("Conflict", "warn"),
        "full" => ("At limit", "warn"),
        other => (other, ""),
    }
}

/// The audit has no filter to narrow it. So a long one comes in parts, and the last row of a part
/// names the next.
pub(super) async fn export(cx: &Context<'_>) -> Reply {
    const PAGE: usize = 1_000;
    /// A part ends with the page that reaches this. `ROWS_MAX` rules would not fit a node's memory.
    const RULE_BYTES_MAX: usize = 2 << 20;
    let (mut records, mut cursor) = (Vec::new(), Some(cx.value("cursor").into()));
    for _ in 0..ROWS_MAX / PAGE {
        let Some(from) = &cursor else { break };
        let call = cx.get("/v1/audit").query("limit", PAGE).query("cursor", from);
        let page: api::Page<'_, api::AuditRecord<'_>> = call.send().await?;
        records.extend(page.items);
        cursor = page.next_cursor;
        let rules = records.iter().filter_map(|record| record.rule.as_deref());
        if rules.map(str::len).sum::<usize>() >= RULE_BYTES_MAX {
            break;
        }
    }
    let more = cursor.map(|cursor| {
        let mut row = <[String; 9]>::default();
        row[0] = format!("Continued in {}", cx.here().with("cursor", cursor));
        row
    });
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
            cell(record.rule),
        ]
    });
    cx.csv(
        [
            "happened_at",
            "action",
            "target",
            "token",
            "result",
            "reason",
            "principal",
            "source",
            "rule",
        ],
        rows.chain(more),
    )
}
