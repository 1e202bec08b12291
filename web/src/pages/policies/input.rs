//! Converts between the fields of the form "Test a request" and the input that a policy gets.
//!
//! That input has three parts: the `request` itself, `facts` such as the lock's previous grant, and
//! the `load` of the service. `read` builds it from the form. `written` goes the other way, and
//! fills the form from a recorded denial, so that the visitor can repeat the denied request.

use super::fields;
use crate::pages::prelude::*;
use api::SettingValue::{Int, Texts};
use serde_json::Value;
use std::collections::BTreeMap;

/// The figures of the load that a test can set, with their labels.
pub(super) const LOAD: [(&str, &str); 8] = [
    ("queue_depth", "Waiters for the lock"),
    ("raft_lag", "Entries not applied"),
    ("client_held", "Locks the client holds"),
    ("client_queued", "Locks the client waits for"),
    ("node_inflight", "Queued proposals"),
    ("node_limit", "Proposal limit"),
    ("p50_us", "Acquire P50 (µs)"),
    ("p99_us", "Acquire P99 (µs)"),
];

/// The ways in which the previous grant can have ended, with their labels.
pub(super) const ENDINGS: [(&str, &str); 7] = [
    ("", "None on record"),
    ("released", "Released"),
    ("expired", "Expired"),
    ("forced", "Forced"),
    ("revoked", "Revoked"),
    ("passed_on", "Passed on"),
    ("restored", "Restored"),
];

/// Builds the body of the API's test request from the form. The caller adds the policy's settings.
pub(super) fn read(cx: &Context<'_>) -> Block<Value> {
    let ms = |key, default| fields::read(cx, key, "int").map(|ms| ms.unwrap_or(Int(default)));
    let holders = cx.required("resource_holders").unwrap_or("[]");
    let mut body = json!({
        "request": {
            "operation": cx.required("operation").unwrap_or("acquire"),
            "resource": cx.required("resource")?,
            "client_id": cx.required("client_id").unwrap_or("test"),
            "principal": cx.value("principal"),
            "mode": cx.required("mode").unwrap_or("exclusive"),
            "ttl_ms": ms("ttl_ms", 10_000)?,
            "wait_ms": ms("wait_ms", 0)?,
            "priority": cx.number("priority")?.unwrap_or(0),
            "metadata": metadata(cx.value("metadata"))?,
            "received_ms": time(cx, "at")?.0,
        },
        "load": {"resource_holders": parsed::<Value>("resource_holders", holders)?},
        "facts": {
            "holding": fields::read(cx, "holding", "texts")?.unwrap_or(Texts(Vec::new())),
            "waited_ms": ms("waited_ms", 0)?,
            "held_ms": ms("held_ms", 0)?,
        },
    });
    for (key, _) in LOAD {
        body["load"][key] = cx.number(key)?.unwrap_or(0).into();
    }
    if let Some(permits) = cx.number("permits")? {
        body["facts"]["permits"] = permits.into();
    }
    if let Ok(how) = cx.required("previous") {
        body["facts"]["previous"] = json!({"how": how, "ended_ms": time(cx, "ended")?.0});
    }
    Ok(body)
}

/// The text for each field of the form, by the field's name, that reproduces a denied request.
pub(super) fn written(
    cx: &Context<'_>,
    denial: &api::DeniedRequest,
) -> BTreeMap<&'static str, String> {
    let api::DeniedRequest { request, load, facts, .. } = denial;
    let word = |value: Value| value.as_str().unwrap_or_default().to_owned();
    let mut texts = BTreeMap::from([
        ("operation", word(json!(request.operation))),
        ("resource", request.resource.clone()),
        ("client_id", request.client_id.clone()),
        ("principal", request.principal.clone()),
        ("mode", word(json!(request.mode))),
        ("ttl_ms", format!("{}ms", request.ttl_ms)),
        ("wait_ms", format!("{}ms", request.wait_ms)),
        ("priority", request.priority.to_string()),
        ("metadata", metadata_text(&request.metadata)),
        ("at", cx.zone.pinned(api::Time(request.received_ms))),
        ("resource_holders", json!(load.resource_holders).to_string()),
        ("holding", fields::show_list(&facts.holding)),
        ("waited_ms", format!("{}ms", facts.waited_ms)),
        ("held_ms", format!("{}ms", facts.held_ms)),
    ]);
    let figures = json!(load);
    texts.extend(LOAD.map(|(key, _)| (key, figures[key].to_string())));
    texts.extend(facts.permits.map(|permits| ("permits", permits.to_string())));
    if let Some(previous) = facts.previous {
        texts.insert("previous", word(json!(previous.how)));
        texts.insert("ended", cx.zone.pinned(api::Time(previous.ended_ms)));
    }
    texts
}

/// Reads a time from a field. An empty field means now. A bare time of day means today, even if it
/// is still to come, while the other pages would take it for yesterday.
fn time(cx: &Context<'_>, key: &str) -> Block<api::Time> {
    let Ok(text) = cx.required(key) else { return Ok(cx.now) };
    let read = |text: &str| leasehold_times::read(text, cx.now, &cx.zone);
    let detail = || {
        format!("`{key}` must be like 22:00, tomorrow 10:00 or 2026-05-04 03:12, not `{text:.64}`.")
    };
    let at = read(&format!("today {text}")).or_else(|| read(text));
    at.ok_or_else(|| Failure::invalid(key, detail()))
}

fn parsed<T: serde::de::DeserializeOwned>(key: &str, text: &str) -> Block<T> {
    let invalid = |error| Failure::invalid(key, format!("`{key}` is not valid JSON: {error}."));
    serde_json::from_str(text).map_err(invalid)
}

/// Parses metadata from lines of `key=value`, or from a JSON object.
fn metadata(text: &str) -> Block<api::Metadata<'static>> {
    if text.starts_with('{') {
        return parsed("metadata", text);
    }
    let mut pairs = api::Metadata::default();
    for line in text.lines().filter(|line| !line.trim().is_empty()) {
        let invalid =
            |fault| Failure::invalid("metadata", format!("The metadata `{line:.64}` {fault}."));
        let (key, value) = line.split_once('=').ok_or_else(|| invalid("is not `key=value`"))?;
        if pairs.0.iter().any(|(earlier, _)| earlier == key.trim()) {
            return Err(invalid("repeats a key"));
        }
        pairs.0.push((key.trim().to_owned().into(), value.trim().to_owned().into()));
    }
    Ok(pairs)
}

/// Writes metadata as lines of `key=value`, or as JSON if such lines would come back from the form
/// as different metadata.
fn metadata_text(pairs: &api::Metadata<'static>) -> String {
    let lines: Vec<_> = pairs.0.iter().map(|(key, value)| format!("{key}={value}")).collect();
    let text = lines.join("\n");
    let is_plain = !lines.concat().contains(|c: char| c.is_control() || c == '\u{feff}');
    let survives = is_plain && metadata(&text).is_ok_and(|read| read == *pairs);
    if survives { text } else { serde_json::to_string(pairs).unwrap_or_default() }
}
