//! Changes of a binding. Each is conditional on the revision that its form showed.

use super::subject::Subject;
use super::{binding_path, diff, fields};
use crate::call::Call;
use crate::pages::prelude::*;
use serde::de::IgnoredAny;

/// Each mode, and the button that leads to it.
pub(super) const SWITCHES: [(api::BindingMode, &str); 3] = [
    (api::BindingMode::Enforce, "Enforce"),
    (api::BindingMode::Shadow, "Switch to shadow"),
    (api::BindingMode::Off, "Turn off"),
];

/// The field `seen` is empty for a new binding.
pub(super) async fn change(cx: &Context<'_>, call: Call<'_>) -> Block<IgnoredAny> {
    let call = match cx.number("seen")? {
        Some(seen) => call.header("if-match", format!("\"{seen}\"")),
        None => call.header("if-none-match", "*"),
    };
    call.query("reason", cx.required("reason")?).send().await
}

fn revision(binding: &api::Binding, number: Option<u64>) -> Option<&api::BindingRevision> {
    binding.earlier.iter().find(|kept| Some(kept.revision) == number)
}

/// The binding changed while its form was open. Once that is shown, saving may overwrite it.
pub(super) struct Overtaken {
    /// What changed, if the form's revision is still kept.
    pub(super) differences: Option<Vec<diff::Difference>>,
}

impl Overtaken {
    pub(super) fn find(subject: &Subject, seen: Option<u64>) -> Option<Self> {
        let binding = subject.binding.as_ref()?;
        let differences = revision(binding, seen).map(|old| diff::between(old, &binding.current));
        (binding.current.revision != seen?).then_some(Self { differences })
    }
}

#[derive(Template)]
#[template(path = "policies/bind.html")]
struct Bind<'a> {
    cx: &'a Context<'a>,
    subject: Subject,
    back: Link,
    overtaken: Option<Overtaken>,
}

pub(crate) async fn bind(cx: &Context<'_>) -> Reply {
    let subject = Subject::read(cx).await?;
    let name = cx.required("binding").or_else(|_| cx.required("name"));
    let save = async {
        let no_exceptions = api::SettingValue::Texts(Vec::new());
        let mut rule = json!({
            "pattern": pattern(cx, &subject),
            "policy": subject.policy.name,
            "version": subject.version,
            "settings": subject.settings(cx)?,
            "mode": cx.required("mode")?,
            "role": cx.required("role")?,
            "order": cx.number("order")?,
            "on_failure": cx.required("on_failure")?,
            "on_renew": fields::read(cx, "on_renew", "flag")?,
            "except": fields::read(cx, "except", "texts")?.unwrap_or(no_exceptions),
        });
        if let Ok(by) = cx.required("count_by") {
            rule["count_by"] = by.into();
        }
        if let Some(on_turn) = fields::read(cx, "on_turn", "flag")? {
            rule["on_turn"] = json!(on_turn);
        }
        change(cx, cx.put(binding_path(name.clone()?)).json(rule)).await
    };
    if cx.attempt(save).await.is_some() {
        return cx.done(link("binding").with("name", name?), Notice::Bound);
    }
    let overtaken = Overtaken::find(&subject, cx.number("seen")?);
    let back = match &subject.binding {
        Some(binding) => link("binding").with("name", &binding.name),
        None => link("policy").with("name", &subject.policy.name),
    };
    cx.page(Bind { cx, subject, back, overtaken })
}

/// Spaces around a pasted pattern are dropped, but those of the bound one are part of it.
pub(super) fn pattern<'a>(cx: &'a Context<'_>, subject: &Subject) -> &'a str {
    let typed = cx.raw("pattern");
    if typed == subject.rule().pattern { typed } else { cx.value("pattern") }
}

#[derive(Template)]
#[template(path = "policies/mode.html")]
struct Mode<'a> {
    cx: &'a Context<'a>,
    binding: api::Binding,
    mode: api::BindingMode,
    verb: &'static str,
    said: api::VerdictCounts,
}

pub(crate) async fn mode(cx: &Context<'_>) -> Reply {
    let (name, word) = (cx.required("name")?, cx.required("mode")?);
    let invalid = || {
        Failure::invalid(
            "mode",
            format!("`{word:.64}` is not a binding mode. Use `enforce`, `shadow` or `off`."),
        )
    };
    let (mode, verb) =
        SWITCHES.into_iter().find(|(mode, _)| mode.as_str() == word).ok_or_else(invalid)?;
    let binding: api::Binding = cx.get(binding_path(name)).send().await?;
    let said = binding.activity.as_ref().map(|did| did.verdicts).unwrap_or_default();
    let mut rule = api::SetBinding::from(binding.current.clone());
    rule.mode = Some(mode);
    match cx.attempt(change(cx, cx.put(binding_path(name)).json(rule))).await {
        Some(_) => cx.done(link("binding").with("name", name), Notice::Bound),
        None => cx.page(Mode { cx, binding, mode, verb, said }),
    }
}

#[derive(Template)]
#[template(path = "policies/rollback.html")]
struct Rollback<'a> {
    cx: &'a Context<'a>,
    binding: &'a api::Binding,
    target: &'a api::BindingRevision,
}

pub(crate) async fn rollback(cx: &Context<'_>) -> Reply {
    let (name, typed) = (cx.required("name")?, cx.required("revision")?);
    let number = cx.number("revision")?;
    let call = cx.post(binding_path(name) + "/rollback").json(json!({"revision": number}));
    if cx.attempt(change(cx, call)).await.is_some() {
        return cx.done(link("binding").with("name", name), Notice::RolledBack);
    }
    let binding = &cx.get(binding_path(name)).send().await?;
    let missing =
        || Failure::not_found(format!("The binding `{name}` has no earlier revision {typed}."));
    cx.page(Rollback { cx, binding, target: revision(binding, number).ok_or_else(missing)? })
}

#[derive(Template)]
#[template(path = "policies/unbind.html")]
struct Unbind<'a> {
    cx: &'a Context<'a>,
    binding: api::Binding,
}

pub(crate) async fn unbind(cx: &Context<'_>) -> Reply {
    let path = binding_path(cx.required("name")?);
    match cx.attempt(change(cx, cx.delete(&path))).await {
        Some(_) => cx.done(link("policies"), Notice::Unbound),
        None => cx.page(Unbind { cx, binding: cx.get(path).send().await? }),
    }
}
