//! The editor of rules: checks them against the recorded requests, and saves them as a binding.

use super::binding_path;
use super::changes::{Overtaken, change, pattern};
use super::rules::{POLICY, Rules};
use super::subject::Subject;
use crate::pages::prelude::*;
use serde::de::IgnoredAny;

#[derive(Template)]
#[template(path = "policies/editor.html")]
struct Editor<'a> {
    cx: &'a Context<'a>,
    subject: Subject,
    rules: Rules,
    report: Option<api::Backtested>,
    overtaken: Option<Overtaken>,
    /// The revision that saving may replace.
    seen: Option<u64>,
}

pub(crate) async fn editor(cx: &Context<'_>) -> Reply {
    let subject = Subject::read_or(cx, Some(POLICY)).await?;
    let mut rules =
        if cx.is_post() { Rules::typed(cx) } else { Rules::stored(&subject.rule().settings) };
    let mut seen = subject.binding.as_ref().map(|binding| binding.current.revision);
    let mut report = None;
    if cx.has_any(&["check"]) {
        report = cx.attempt(check(cx, &subject, &rules)).await;
        // A check is no consent to overwrite what somebody else has changed.
        seen = cx.number("seen")?.or(seen);
    } else if cx.attempt(save(cx, &subject, &rules)).await.is_some() {
        return cx.done(link("binding").with("name", name(cx)?), Notice::Bound);
    }
    if let Some(failure) = cx.failure() {
        rules.mark(failure);
    }
    rules.add_empty_row();
    let overtaken = Overtaken::find(&subject, cx.number("seen")?);
    cx.page(Editor { cx, subject, rules, report, overtaken, seen })
}

fn name<'a>(cx: &'a Context<'_>) -> Block<&'a str> {
    cx.required("binding").or_else(|_| cx.required("name"))
}

async fn check(cx: &Context<'_>, subject: &Subject, rules: &Rules) -> Block<api::Backtested> {
    let settings = rules.applied_to(subject.rule().settings)?;
    super::testing::replay(cx, subject, settings).await
}

async fn save(cx: &Context<'_>, subject: &Subject, rules: &Rules) -> Block<IgnoredAny> {
    // An edit must not lift the rules that are in force.
    let mode =
        if subject.is_enforced() { api::BindingMode::Enforce } else { api::BindingMode::Shadow };
    let mut wanted = subject.rule();
    wanted.pattern = pattern(cx, subject).to_owned();
    wanted.policy.clone_from(&subject.policy.name);
    wanted.version = Some(subject.version);
    wanted.settings = rules.applied_to(wanted.settings)?;
    wanted.mode = Some(mode);
    wanted.on_renew = cx.value("on_renew") == "true";
    change(cx, cx.put(binding_path(name(cx)?)).json(wanted)).await
}
