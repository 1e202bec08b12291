//! `policy bind`, `shadow`, `enforce`, `rollback` and `unbind`: the commands that change one
//! binding.
//!
//! A *binding* applies a policy, with settings, to the resources that match a pattern. In *shadow
//! mode* its verdicts are only recorded. Each change makes a new *revision* of the binding.
//!
//! Each command reads the current revision, and sends its change on the condition that this
//! revision is still current. So it fails instead of overwriting somebody else's concurrent change.

use super::args::{Bind, Named, Rollback, Target};
use super::mistakes::point_at_mistakes;
use super::rules::{self, RuleSet};
use super::{input, render, versions};
use crate::failure::Failure;
use crate::service::Service;
use clap::ArgMatches;
use leasehold_wire::api::{Binding, BindingMode, SetBinding};

/// Creates a binding, or changes the fields of an existing one for which flags were given. `line`
/// has the positions of the flags, which pair each `--message` with its `--rule`.
pub(super) async fn bind(
    given: &Bind,
    line: &ArgMatches,
    service: &Service,
) -> Result<(), Failure> {
    let name = given.target.binding.as_str();
    let old = versions::if_found(service.client.binding(name).await)?;
    // `--rule` implies the policy `cel`, but only for a new binding. Otherwise it would silently
    // replace the policy of an existing one.
    let has_rules = !RuleSet::of_flags(line)?.is_empty();
    let cel = Named { name: rules::POLICY.to_owned(), version: None };
    let implied = (has_rules && old.is_none()).then_some(&cel);
    let pattern = given.pattern.as_deref();
    let policy = given.policy.as_ref().or(implied);
    if old.is_none() && (pattern.is_none() || policy.is_none()) {
        let advice = "to create it, give --pattern and --policy or --rule";
        return Err(Failure::Usage(format!("there is no binding `{name}`; {advice}")));
    }
    let mut new = old.clone().map(|old| SetBinding::from(old.current)).unwrap_or_default();
    let bound = Named { name: new.policy.clone(), version: new.version };
    let policy = policy.unwrap_or(&bound);
    let version = versions::find(service, policy).await?;
    if policy.name != bound.name {
        new.settings.clear();
    }
    input::unset(&given.unset, &version.about, &mut new.settings)?;
    // Drop empty patterns, so that `--except ''` gives an empty list, which clears the exceptions.
    let mut except = given.except.clone();
    if let Some(patterns) = &mut except {
        patterns.retain(|pattern| !pattern.is_empty());
    }
    new.except = except.or(new.except);
    new.count_by = given.count_by.or(new.count_by);
    new.pattern = pattern.map_or(new.pattern, str::to_owned);
    new.policy.clone_from(&policy.name);
    new.version = Some(version.version);
    new.settings = input::settings(line, &version.about, new.settings)?;
    new.order = given.order.unwrap_or(new.order);
    new.role = given.role.unwrap_or(new.role);
    new.on_failure = given.on_failure.unwrap_or(new.on_failure);
    new.mode = given.mode.or(new.mode);
    new.on_renew = given.on_renew.unwrap_or(new.on_renew);
    new.on_turn = given.on_turn.or(new.on_turn);
    put(&given.target, service, &new, old.as_ref()).await
}

/// Changes only the mode of a binding, for `policy shadow` and `policy enforce`.
pub(super) async fn switch(
    given: &Target,
    service: &Service,
    mode: BindingMode,
) -> Result<(), Failure> {
    let old = service.client.binding(&given.binding).await?.value;
    put(given, service, &in_mode(&old, mode), Some(&old)).await
}

/// The current revision with nothing but its mode changed.
fn in_mode(binding: &Binding, mode: BindingMode) -> SetBinding {
    let mut rule = SetBinding::from(binding.current.clone());
    rule.mode = Some(mode);
    rule
}

/// Stores `new` unless it equals `old`, and prints the result.
async fn put(
    given: &Target,
    service: &Service,
    new: &SetBinding,
    old: Option<&Binding>,
) -> Result<(), Failure> {
    let expected = given.if_revision.or(old.map(|old| old.current.revision));
    // Do not store an identical revision. A rollback goes back by one revision, and would then
    // change nothing.
    if let Some(old) = old
        && expected == Some(old.current.revision)
        && *new == SetBinding::from(old.current.clone())
    {
        return service.output.show(old, render::unchanged);
    }
    let now = set(service, &given.binding, new, expected, given.reason.text()).await?;
    // When a binding goes from shadow mode to being enforced, show which requests it would have
    // refused so far, because such requests are refused from now on.
    let was_in_shadow = |old: &&Binding| {
        old.current.mode == BindingMode::Shadow && *new == in_mode(old, BindingMode::Enforce)
    };
    let shadow_activity = old.filter(was_in_shadow).and_then(render::activity);
    service.output.show(&now, |now| {
        [Some(render::changed(now)), shadow_activity]
            .into_iter()
            .flatten()
            .collect::<Vec<_>>()
            .join("\n\n")
    })
}

/// Stores a binding if its revision is still `expected`. If the service refuses a CEL rule, the
/// error shows where the rule is wrong.
pub(super) async fn set(
    service: &Service,
    name: &str,
    new: &SetBinding,
    expected: Option<u64>,
    reason: Option<&str>,
) -> Result<Binding, Failure> {
    let answer = service.client.set_binding(name, new, expected, reason).await;
    Ok(answer.map_err(|error| point_at_mistakes(error.into(), &new.settings))?.value)
}

pub(super) async fn roll_back(given: &Rollback, service: &Service) -> Result<(), Failure> {
    let Target { binding, reason, .. } = &given.target;
    let expected = expected(&given.target, service).await?;
    let now = service.client.roll_back_binding(binding, given.to, expected, reason.text()).await?;
    service.output.show(&now.value, render::binding)
}

pub(super) async fn unbind(given: &Target, service: &Service) -> Result<(), Failure> {
    let name = given.binding.as_str();
    let expected = expected(given, service).await?;
    let deleted = service.client.delete_binding(name, expected, given.reason.text()).await?;
    service.output.show(&deleted.value, |_| format!("the binding {name} is deleted"))
}

/// The revision on which a change is conditional: `--if-revision`, or else the current one.
async fn expected(given: &Target, service: &Service) -> Result<u64, Failure> {
    match given.if_revision {
        Some(revision) => Ok(revision),
        None => Ok(service.client.binding(&given.binding).await?.current.revision),
    }
}
