//! The Audit page, which lists the actions of operators, and its export.

use super::grants::cell;
use super::prelude::*;
use crate::export::{ROWS_MAX, download};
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

/// A change of the cluster writes two audit records: one when it begins, and one with its result.
/// This drops the first where the list also has the second, so that "Begun" marks only the changes
/// whose result is not listed.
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

/// The label for the result of an action, and the CSS class that colours it.
pub(super) fn result_label(result: &str) -> (&str, &'static str) {
    match result {
        "done" => ("Done", "ok"),
        "begun" => ("Begun", "warn"),
        "refused" => ("Refused", "warn"),
        "not_live" => ("Token not held", "warn"),
        "no_lease" => ("No lease", "warn"),
        "version_differs" => ("Conflict", "warn"),
        "full" => ("At limit", "warn"),
        other => (other, ""),
    }
}

/// Exports the audit. Other exports refuse too many rows and ask for a narrower search, but the
/// audit has no filter. So a long audit comes in several files, and the last row of each file has
/// the address of the next.
pub(super) async fn export(cx: &Context<'_>) -> Reply {
    const PAGE: usize = 1_000;
    /// A record can contain a long rule or long settings, and `ROWS_MAX` of them would not fit into
    /// a node's memory. So a file ends with the page at which those texts reach this size.
    const RULE_BYTES_MAX: usize = 2 << 20;
    let (mut records, mut cursor) = (Vec::new(), Some(cx.value("cursor").into()));
    let mut bytes = 0;
    for _ in 0..ROWS_MAX / PAGE {
        let Some(from) = &cursor else { break };
        let call = cx.get("/v1/audit").query("limit", PAGE).query("cursor", from);
        let page: api::Page<'_, api::AuditRecord<'_>> = call.send().await?;
        for record in &page.items {
            bytes += record.rule.as_deref().map_or(0, str::len);
            bytes += record.settings.as_ref().map_or(0, |settings| settings.to_string().len());
        }
        records.extend(page.items);
        cursor = page.next_cursor;
        if bytes >= RULE_BYTES_MAX {
            break;
        }
    }
    let is_continued = cursor.is_some();
    let more = cursor.map(|cursor| {
        let mut row = <[String; 10]>::default();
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
            cell(record.settings.map(|settings| settings.to_string())),
        ]
    });
    let head = [
        "happened_at",
        "action",
        "target",
        "token",
        "result",
        "reason",
        "principal",
        "source",
        "rule",
        "settings",
    ];
    download(cx, head, rows.chain(more), is_continued).await
}
