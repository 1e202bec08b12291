//! The forms that change a binding: create or edit it, switch its mode, roll it back, and remove
//! it. A *binding* applies a version of a policy, with settings, to the locks that match a pattern.
//! Each change gives it a new *revision*. Its *mode* says whether the policy is enforced, is off,
//! or runs in *shadow*, where its verdicts are only counted. In this file, a `rule` is the whole
//! content of a binding.
//!
//! Every form has the hidden field `seen`, with the number of the revision that it showed. The
//! change is sent on the condition that this revision is still current, so that nobody overwrites
//! or enforces a change that they have not seen.

use super::subject::Subject;
use super::{all_policies, binding_path, diff, fields, is_deleted};
use crate::call::Call;
use crate::pages::prelude::*;
use serde::de::IgnoredAny;

/// Each mode of a binding, with the label of the button that switches to it.
pub(super) const SWITCHES: [(api::BindingMode, &str); 3] = [
    (api::BindingMode::Enforce, "Enforce"),
    (api::BindingMode::Shadow, "Switch to shadow"),
    (api::BindingMode::Off, "Turn off"),
];

/// Sends a change on the condition that the binding still has the revision `seen`. For a new
/// binding `seen` is empty, and the condition is that the name is free. `wanted` is the binding as
/// it should be afterwards, or `None` for a removal.
///
/// A form that is sent twice conflicts with its own first change. So a conflict counts as a success
/// if the binding is as wanted, and the only change since `seen` is the visitor's. Without the
/// second condition, "Enforce" would report success for a rule that the visitor has never seen.
async fn change(
    cx: &Context<'_>,
    name: &str,
    call: Call<'_>,
    wanted: Option<&api::BindingRevision>,
) -> Block<()> {
    let seen = cx.number("seen")?;
    let call = match seen {
        Some(seen) => call.header("if-match", format!("\"{seen}\"")),
        None => call.header("if-none-match", "*"),
    };
    let conflict = match call.query("reason", cx.required("reason")?).send::<IgnoredAny>().await {
        Err(failure) if failure.code == api::Code::PreconditionFailed => failure,
        sent => return sent.map(drop),
    };
    let api::Binding { current, .. } = cx.get(binding_path(name)).send().await?;
    if is_own_change(cx, seen, &current)
        && wanted.is_some_and(|wanted| diff::between(&current, wanted).is_empty())
    {
        return Ok(());
    }
    let detail = match seen {
        Some(_) => "Somebody changed the binding after you opened this form.".to_owned(),
        None => format!("The binding `{name}` exists already. Edit it, or choose another name."),
    };
    Err(Failure { title: "Nothing was saved", detail, ..conflict })
}

/// Whether `current` is the only revision since `seen`, and the visitor has made it.
fn is_own_change(cx: &Context<'_>, seen: Option<u64>, current: &api::BindingRevision) -> bool {
    cx.who.as_ref().is_ok_and(|who| who.principal == current.changed_by)
        && seen.is_none_or(|seen| seen.saturating_add(1) == current.revision)
}

/// Creates or replaces the form's binding, and returns its name.
pub(super) async fn save<'a>(cx: &'a Context<'_>, rule: &api::SetBinding) -> Block<&'a str> {
    // The form of an existing binding names it in `binding`. A new binding gets the typed `name`.
    let name = cx.required("binding").or_else(|_| cx.required("name"))?;
    put(cx, name, rule).await.map(|()| name)
}

async fn put(cx: &Context<'_>, name: &str, rule: &api::SetBinding) -> Block<()> {
    let wanted = api::BindingRevision::new(0, rule.clone(), cx.now, String::new());
    change(cx, name, cx.put(binding_path(name)).json(rule), Some(&wanted)).await
}

/// The earlier revision whose number is in the field `key`, if the binding still keeps it.
pub(super) fn revision<'a>(
    cx: &Context<'_>,
    binding: &'a api::Binding,
    key: &str,
) -> Option<&'a api::BindingRevision> {
    binding.earlier.iter().find(|kept| cx.number(key) == Ok(Some(kept.revision)))
}

/// The visitor's rank, if saving would raise the binding to it.
pub(super) fn raised_rank(cx: &Context<'_>, binding: &api::Binding) -> Option<api::BindingRank> {
    let own = match cx.who.as_ref().ok()?.role {
        api::Role::Admin => api::BindingRank::Admin,
        _ if cx.has_scope() => api::BindingRank::Team,
        _ => api::BindingRank::Operator,
    };
    (own > binding.current.rank?).then_some(own)
}

/// Whether the binding has changed while its form was open.
pub(super) fn is_changed_meanwhile(cx: &Context<'_>, binding: &api::Binding) -> bool {
    matches!(cx.number("seen"), Ok(Some(seen)) if seen != binding.current.revision)
}

#[derive(Template)]
#[template(path = "policies/bind.html")]
struct Bind<'a> {
    cx: &'a Context<'a>,
    subject: Subject,
    back: Link,
}

/// The form that creates or edits a binding.
pub(crate) async fn bind(cx: &Context<'_>) -> Reply {
    let subject = Subject::read(cx).await?;
    let saved = async { save(cx, &typed(cx, &subject)?).await };
    if let Some(name) = subject.run_if_posted(cx, saved).await {
        return cx.done(link("binding").with("name", name), Notice::Bound);
    }
    let back = match &subject.binding {
        Some(binding) => link("binding").with("name", &binding.name),
        None => link("policy").with("name", &subject.policy.name),
    };
    cx.page(Bind { cx, subject, back })
}

/// The binding as the visitor has filled in the form.
fn typed(cx: &Context<'_>, subject: &Subject) -> Block<api::SetBinding> {
    let mut rule = subject.typed(cx, subject.settings(cx)?)?;
    fields::update(cx, "mode", &mut rule.mode)?;
    fields::update(cx, "role", &mut rule.role)?;
    fields::update(cx, "on_failure", &mut rule.on_failure)?;
    fields::update(cx, "on_turn", &mut rule.on_turn)?;
    fields::update(cx, "count_by", &mut rule.count_by)?;
    let too_large = |_| Failure::invalid("order", format!("`order` must be at most {}.", u32::MAX));
    rule.order = cx.number("order")?.unwrap_or(0).try_into().map_err(too_large)?;
    Ok(rule)
}

#[derive(Template)]
#[template(path = "policies/mode.html")]
struct Mode<'a> {
    cx: &'a Context<'a>,
    binding: api::Binding,
    mode: api::BindingMode,
    verb: &'static str,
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
    let mut rule = api::SetBinding::from(binding.current.clone());
    rule.mode = Some(mode);
    match cx.run_if_posted(put(cx, name, &rule)).await {
        Some(()) => cx.done(link("binding").with("name", name), Notice::Bound),
        None => cx.page(Mode { cx, binding, mode, verb }),
    }
}

#[derive(Template)]
#[template(path = "policies/rollback.html")]
struct Rollback<'a> {
    cx: &'a Context<'a>,
    binding: &'a api::Binding,
    target: &'a api::BindingRevision,
    /// False if the version of the policy that `target` used has been deleted.
    is_possible: bool,
}

/// A hash of what a revision sets, for the hidden field `content` of the rollback form.
fn content(revision: &api::BindingRevision) -> String {
    crate::assets::digest(json!(api::SetBinding::from(revision.clone())).to_string())
}

pub(crate) async fn rollback(cx: &Context<'_>) -> Reply {
    let (name, typed) = (cx.required("name")?, cx.required("revision")?);
    // This reports a revision that is not a number as invalid, and not as unknown.
    cx.number("revision")?;
    let (binding, policies) = join!(cx.get(binding_path(name)).send(), all_policies(cx));
    let binding: &api::Binding = &binding?;
    // A rollback to the oldest kept revision drops that revision. So a form that is sent twice
    // cannot look it up, and brings the hash of its content instead.
    if cx.is_post()
        && cx.value("content") == content(&binding.current)
        && is_own_change(cx, cx.number("seen")?, &binding.current)
    {
        return cx.done(link("binding").with("name", name), Notice::RolledBack);
    }
    let missing =
        || Failure::not_found(format!("The binding `{name}` has no earlier revision {typed}."));
    let target = revision(cx, binding, "revision").ok_or_else(missing)?;
    let call = cx.post(binding_path(name) + "/rollback").json(json!({"revision": target.revision}));
    match cx.run_if_posted(change(cx, name, call, Some(target))).await {
        Some(()) => cx.done(link("binding").with("name", name), Notice::RolledBack),
        None => {
            cx.page(Rollback { cx, binding, target, is_possible: !is_deleted(&policies, target) })
        }
    }
}

#[derive(Template)]
#[template(path = "policies/unbind.html")]
struct Unbind<'a> {
    cx: &'a Context<'a>,
    binding: api::Binding,
}

pub(crate) async fn unbind(cx: &Context<'_>) -> Reply {
    let name = cx.required("name")?;
    let path = binding_path(name);
    let deleted = cx.run_if_posted(change(cx, name, cx.delete(&path), None)).await;
    if deleted.is_some() || cx.found_it_gone() {
        return cx.done(link("policies"), Notice::Unbound);
    }
    cx.page(Unbind { cx, binding: cx.get(path).send().await? })
}
