//! Trying a version without effect: on one request, or on the recorded ones.

use super::changes::pattern;
use super::subject::Subject;
use super::{fields, verdicts};
use crate::pages::instant;
use crate::pages::prelude::*;

/// The figures of the load that a test can set, with their labels.
const LOAD: [(&str, &str); 8] = [
    ("queue_depth", "Waiters for the lock"),
    ("raft_lag", "Entries not applied"),
    ("client_held", "Locks the client holds"),
    ("client_queued", "Locks the client waits for"),
    ("node_inflight", "Queued proposals"),
    ("node_limit", "Proposal limit"),
    ("p50_us", "Acquire P50 (µs)"),
    ("p99_us", "Acquire P99 (µs)"),
];

/// The tone and the word of an answer, or of the lack of one.
fn label(outcome: &Option<api::PolicyOutcome>) -> (&'static str, &'static str) {
    match outcome.as_ref().map(|outcome| outcome.verdict) {
        Some(api::Verdict::Allow) => ("ok", "Allowed"),
        Some(api::Verdict::Adjust) => ("info", "Adjusted"),
        Some(api::Verdict::Deny) => ("bad", "Denied"),
        Some(api::Verdict::Shed) => ("warn", "Shed"),
        None => ("bad", "Failed"),
    }
}

#[derive(Template)]
#[template(path = "policies/test.html")]
struct Test<'a> {
    cx: &'a Context<'a>,
    subject: Subject,
    tested: Option<api::PolicyTested>,
    /// Whether one of the rarely used fields is set.
    expanded: bool,
}

pub(crate) async fn test(cx: &Context<'_>) -> Reply {
    let subject = Subject::read(cx).await?;
    let run = async {
        let ms = |key, default| {
            fields::read(cx, key, "int").map(|ms| ms.unwrap_or(api::SettingValue::Int(default)))
        };
        let request = json!({
            "operation": cx.required("operation").unwrap_or("acquire"),
            "resource": cx.required("resource")?,
            "client_id": cx.required("client_id").unwrap_or("test"),
            "principal": cx.value("principal"),
            "mode": cx.required("mode").unwrap_or("exclusive"),
            "ttl_ms": ms("ttl_ms", 10_000)?,
            "wait_ms": ms("wait_ms", 0)?,
            "priority": cx.number("priority")?.unwrap_or(0),
            "metadata": metadata(cx.value("metadata"))?,
            "received_ms": received(cx)?.0,
        });
        let mut body = json!({"request": request, "settings": subject.settings(cx)?});
        for (key, _) in LOAD {
            body["load"][key] = cx.number(key)?.unwrap_or(0).into();
        }
        cx.post(subject.path("test")).json(body).harmless().send().await
    };
    let tested = cx.attempt(run).await;
    let expanded = cx.has_any(&["operation", "mode", "at", "priority", "principal"])
        || cx.has_any(&LOAD.map(|(key, _)| key));
    cx.page(Test { cx, subject, tested, expanded })
}

fn received(cx: &Context<'_>) -> Block<api::Time> {
    let Ok(text) = cx.required("at") else { return Ok(cx.now) };
    let detail = || format!("`{text:.64}` is not a valid time. Write it like 2026-05-04 03:12.");
    instant::read(text, cx.now, &cx.zone).ok_or_else(|| Failure::invalid("at", detail()))
}

fn metadata(text: &str) -> Block<serde_json::Value> {
    let mut pairs = json!({});
    for line in text.lines().filter(|line| !line.trim().is_empty()) {
        let invalid =
            |fault| Failure::invalid("metadata", format!("The metadata `{line:.64}` {fault}."));
        let (key, value) = line.split_once('=').ok_or_else(|| invalid("is not `key=value`"))?;
        if pairs.get(key.trim()).is_some() {
            return Err(invalid("repeats a key"));
        }
        pairs[key.trim()] = value.trim().into();
    }
    Ok(pairs)
}

#[derive(Template)]
#[template(path = "policies/backtest.html")]
struct Backtest<'a> {
    cx: &'a Context<'a>,
    subject: Subject,
    report: Option<api::Backtested>,
}

pub(crate) async fn backtest(cx: &Context<'_>) -> Reply {
    let subject = Subject::read(cx).await?;
    let run = async { replay(cx, &subject, subject.settings(cx)?).await };
    let report = cx.attempt(run).await;
    cx.page(Backtest { cx, subject, report })
}

/// Puts the recorded requests that match the form's pattern to a version with these settings.
pub(super) async fn replay(
    cx: &Context<'_>,
    subject: &Subject,
    settings: api::Settings,
) -> Block<api::Backtested> {
    let body = api::Backtest {
        binding: subject.binding.as_ref().map(|binding| binding.name.clone()),
        pattern: Some(pattern(cx, subject).to_owned()).filter(|typed| !typed.is_empty()),
        settings: Some(settings),
    };
    cx.post(subject.path("backtest")).json(body).harmless().send().await
}
