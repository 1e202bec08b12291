//! The two forms that try a version of a policy without affecting any client.
//!
//! A *test* evaluates one request that the visitor describes, or that is copied from a recorded
//! denial. A *back-test* runs the version on the past requests that the service has recorded, and
//! shows which of them would get a different verdict.

use super::input::{self, ENDINGS, LOAD};
use super::subject::Subject;
use super::{case, fields, verdicts};
use crate::pages::prelude::*;
use serde_json::Value;
use std::collections::BTreeMap;

const REDACTED: &str = "A part of this request is redacted, so the test may give another verdict.";
const GONE: &str =
    "This denial is gone. A node keeps only the last ones, and forgets them when it restarts.";

/// The CSS class and the label for a policy's outcome. `None` means that the policy failed to give
/// one.
fn label(outcome: &Option<api::PolicyOutcome>) -> (&'static str, &'static str) {
    match outcome.as_ref().map(|outcome| outcome.verdict) {
        _ if outcome.as_ref().is_some_and(api::PolicyOutcome::is_pause) => ("info", "Not yet"),
        Some(api::Verdict::Allow) => ("ok", "Allowed"),
        Some(api::Verdict::Adjust) => ("info", "Adjusted"),
        Some(api::Verdict::Deny) => ("bad", "Denied"),
        Some(api::Verdict::Shed) => ("warn", "Shed"),
        Some(other) => ("info", other.as_str()),
        None => ("bad", "Failed"),
    }
}

/// The time at a JSON pointer in the body that a test has sent to the API.
fn time_in(posted: &Value, pointer: &str) -> Option<api::Time> {
    posted.pointer(pointer)?.as_u64().map(api::Time)
}

/// The end of the pause that a test has resulted in, if any.
fn pause_end(posted: &Value, tested: &api::PolicyTested) -> Option<api::Time> {
    let asked = time_in(posted, "/request/received_ms")?;
    Some(api::Time(asked.0.saturating_add(tested.outcome.as_ref()?.pause_ms?)))
}

#[derive(Template)]
#[template(path = "policies/test.html")]
struct Test<'a> {
    cx: &'a Context<'a>,
    subject: Subject,
    /// The body that was sent to the API, and the result of the test.
    tested: Option<(Value, api::PolicyTested)>,
    /// If the form was opened from a recorded denial, the text of each field that reproduces it.
    filled: BTreeMap<&'static str, String>,
    /// A warning that the recorded denial is redacted or gone.
    caveat: Option<&'static str>,
}

impl Test<'_> {
    /// The initial text of a field: that of the recorded denial, or else a default.
    fn first(&self, key: &str) -> &str {
        let default = match key {
            "ttl_ms" => "30s",
            "wait_ms" => "0s",
            _ => "",
        };
        self.filled.get(key).map_or(default, String::as_str)
    }

    /// Whether the section with the rarely used fields is open. It is if one of them is filled in.
    fn is_expanded(&self) -> bool {
        !self.filled.is_empty()
            || self.cx.has_any(&["operation", "mode", "at", "priority", "principal"])
            || self.cx.has_any(&["holding", "previous", "waited_ms", "held_ms", "permits"])
            || self.cx.has_any(&["resource_holders"])
            || self.cx.has_any(&LOAD.map(|(key, _)| key))
    }
}

pub(crate) async fn test(cx: &Context<'_>) -> Reply {
    let subject = Subject::read(cx).await?;
    let run = async {
        let mut body = input::read(cx)?;
        body["settings"] = json!(subject.settings(cx)?);
        let result = cx.post(subject.path("test")).json(&body).read_only().send().await?;
        Ok((body, result))
    };
    let tested = subject.run_if_posted(cx, run).await;
    let mut kept = subject.binding.iter().flat_map(|binding| &binding.denials);
    let denial = kept.find(|denial| denial.id == cx.value("denial"));
    let caveat = match denial {
        Some(denial) if denial.redacted => Some(REDACTED),
        None if cx.has_any(&["denial"]) && !cx.is_post() => Some(GONE),
        _ => None,
    };
    let filled = denial.map(|denial| input::written(cx, denial)).unwrap_or_default();
    cx.page(Test { cx, subject, tested, filled, caveat })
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
    let run = async { replay(cx, &subject, &subject.typed(cx, subject.settings(cx)?)?).await };
    let report = subject.run_if_posted(cx, run).await;
    cx.page(Backtest { cx, subject, report })
}

/// Runs a back-test: evaluates the recorded requests with the binding that saving `rule` would
/// create.
pub(super) async fn replay(
    cx: &Context<'_>,
    subject: &Subject,
    rule: &api::SetBinding,
) -> Block<api::Backtested> {
    let mut body = api::Backtest::of(rule, subject.binding.as_ref());
    body.pattern.take_if(|typed| typed.is_empty());
    cx.post(subject.path("backtest")).json(body).read_only().send().await
}
