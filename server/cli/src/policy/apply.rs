//! `policy apply` makes the cluster's bindings and the settings of its domains match a TOML file,
//! and `policy export` prints that file.
//!
//! `apply` first checks the whole file, so that a mistake in it changes nothing. It also
//! *back-tests* each changed binding, which means that it runs the binding on recorded past
//! requests to show whom it would refuse. Then it makes the changes one by one. Bindings are
//! deleted only after all others are stored, so that a resource that moves to another binding is
//! never without a policy in between. The domains come last.
//!
//! Each change names the revision or version that `apply` compared with the file, so it fails
//! instead of overwriting somebody else's concurrent change.
//!
//! `--check` only compares. It runs no policy, so that a viewer can use it.

use super::args::Apply;
use super::diff::{self, Difference, Fields};
use super::file::{self, Declared, Entry, File};
use super::{bindings, domains, input, render, versions};
use crate::escape::escape;
use crate::failure::Failure;
use crate::output::{self, Output};
use crate::service::Service;
use leasehold_builtin_policies::replaces;
use leasehold_wire::api::binding::BINDINGS_MAX;
use leasehold_wire::api::{
    Backtest, Backtested, Binding, BindingMode, BindingRank, Caller, Code, PolicyRequest,
    PolicyVersion, Role, SetBinding, TestPolicy,
};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The end of the message for a mistake that is found before the first change.
pub(super) const UNCHANGED: &str = "; nothing was changed";

/// The planned change of one binding. This is also the JSON output.
#[derive(Serialize)]
struct Step {
    binding: String,
    /// `create`, `change` or `delete`.
    action: &'static str,
    differences: Vec<Difference>,
    /// The binding's verdicts on the recorded requests. Absent if it is deleted or switched off.
    #[serde(skip_serializing_if = "Option::is_none")]
    backtest: Option<Backtested>,
    /// Why the back-test could not be run.
    #[serde(skip_serializing_if = "Option::is_none")]
    backtest_error: Option<String>,
    /// The stored binding, if there is one.
    #[serde(skip)]
    old: Option<Binding>,
    /// The binding to store, or `None` to delete it.
    #[serde(skip)]
    new: Option<SetBinding>,
}

/// Whether a binding belongs in the caller's file, so that it is exported and `--prune` counts it.
/// The service sets `read_only` on each binding that this caller may not change. A role that can
/// change none has the file only for `--check`, which must then cover all that the role can read.
fn is_own(binding: &Binding, caller: &Caller) -> bool {
    !binding.read_only || caller.role < Role::Operator
}

/// Whether domains belong in the caller's file. Only an admin changes them. An operator could not
/// apply a file that has them, once their settings have changed, or on another cluster.
fn has_own_domains(caller: &Caller) -> bool {
    caller.role != Role::Operator
}

async fn whoami(service: &Service) -> Result<Caller, Failure> {
    Ok(service.client.get("/v1/whoami", &[]).await?.value)
}

/// Prints the caller's domains and bindings, each binding with the digest of its policy's code.
pub(super) async fn export(service: &Service) -> Result<(), Failure> {
    let caller = whoami(service).await?;
    let all = service.client.bindings().all().await?;
    let (own, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|one| is_own(one, &caller));
    warn_of_omitted("bindings", "exported", others.iter().map(|one| &*one.name).collect());
    let mut domains = service.client.domains().all().await?;
    if !has_own_domains(&caller) {
        warn_of_omitted("domains", "exported", domains.iter().map(|one| &*one.domain).collect());
        domains.clear();
    }
    let domains = domains.iter().map(|one| (one.domain.to_string(), one.into())).collect();
    let mut bindings = BTreeMap::new();
    let policies = service.client.policies().all().await?;
    for Binding { name, current, .. } in own {
        let stored = policies.iter().filter(|it| it.name == current.policy);
        let version = stored.flat_map(|it| &it.versions).find(|it| it.version == current.version);
        let changed =
            || Failure::Local(format!("the binding `{name}` changed during the export: try again"));
        let sha256 = version.ok_or_else(changed)?.sha256.clone();
        bindings.insert(name, Entry::portable(current.into(), sha256));
    }
    let file = File { domains, bindings: Some(bindings) };
    let text = toml::to_string(&file).map_err(|error| Failure::Local(error.to_string()))?;
    service.output.show(&file, |_| text.trim_end())
}

fn warn_of_omitted(what: &str, done: &str, names: Vec<&str>) {
    if !names.is_empty() {
        crate::notice::warning(&format!(
            "these {what} were not {done} because you lack permission to change them: {}",
            names.join(", ")
        ));
    }
}

/// What `apply` would do.
struct Plan {
    bindings: Vec<Step>,
    domains: Vec<domains::Step>,
    /// The caller's bindings that are not in the file, unless they are pruned.
    kept: Vec<String>,
    /// The domains that have settings, but are not in the file.
    kept_domains: Vec<String>,
    /// Whether `policy export` would write those domains.
    has_own_domains: bool,
}

pub(super) async fn apply(given: &Apply, service: &Service) -> Result<(), Failure> {
    // Otherwise `apply --check | head` could exit with 0 although the cluster differs.
    output::ignore_closed_pipe();
    let plan = plan(given, service).await?;
    let Plan { kept, kept_domains, .. } = &plan;
    let dry_run = given.dry_run || given.check;
    for step in &plan.bindings {
        let title = format!("{} {}", step.action, step.binding);
        say(service, &(diff::shown(&title, &step.differences) + &effect(step, dry_run)))?;
    }
    plan.domains.iter().try_for_each(|step| say(service, &step.shown()))?;
    if !kept.is_empty() {
        say(service, &format!("Not in the file, and kept without --prune: {}", kept.join(", ")))?;
    }
    if !kept_domains.is_empty() {
        let names = escape(&kept_domains.join(", "));
        say(service, &format!("Domains that are not in the file keep their settings: {names}"))?;
    }
    if !dry_run {
        carry_out(&plan, given.reason.text(), service).await?;
    }
    let bindings = plan.bindings.iter().map(|step| json!(step));
    let changes: Vec<_> = bindings.chain(plan.domains.iter().map(|step| json!(step))).collect();
    let report = json!({
        "changes": changes, "kept": kept, "kept_domains": kept_domains, "applied": !dry_run
    });
    let lacks_domains =
        given.check && given.prune && plan.has_own_domains && !kept_domains.is_empty();
    service.output.show(&report, |_| match changes.len() {
        0 if lacks_domains => "Add those domains to the file, or reset them.".to_owned(),
        0 => "No change: the cluster already matches the file.".to_owned(),
        count if dry_run => format!("Changes: {count}. Nothing was done."),
        count => format!("Changes: {count}. All were applied."),
    })?;
    if lacks_domains || (given.check && !changes.is_empty()) {
        return Err(Failure::Differs("the cluster differs from the file".to_owned()));
    }
    Ok(())
}

/// Prints a line that the JSON output does not have.
fn say(service: &Service, line: &str) -> Result<(), Failure> {
    if service.output == Output::Json { Ok(()) } else { output::line(&line) }
}

/// Reads the file, compares it with the cluster, and makes all checks that come before a change.
async fn plan(given: &Apply, service: &Service) -> Result<Plan, Failure> {
    let path = &given.file;
    let file = file::read(path, UNCHANGED)?;
    if given.prune && !file.has_bindings {
        return Err(input::wrong(path, format!("{}{UNCHANGED}", file::NO_BINDINGS)));
    }
    let caller = whoami(service).await?;
    let configured = service.client.domains().all().await?;
    let domains = domains::plan(path, &file.domains, &configured, service).await?;
    let mut kept_domains: Vec<_> = configured.iter().map(|one| one.domain.to_string()).collect();
    kept_domains.retain(|name| file.domains.iter().all(|one| one.name != *name));

    // `declared` has the bindings in the file, and `all` has those in the cluster.
    let declared = &file.bindings;
    let all = service.client.bindings().all().await?;
    let old = |name: &str| all.iter().find(|one| one.name == name);
    let new = declared.iter().filter(|one| old(&one.name).is_none()).count();
    let room = room(&caller, &all);
    if new > room && !given.check {
        let why = format!(
            "the file has {new} new bindings, but the cluster has room for {room}: delete some \
             bindings first{UNCHANGED}"
        );
        return Err(input::wrong(path, why));
    }
    let mut bindings = check_all(given, declared, &all, service).await?;
    bindings.retain(|step| !step.differences.is_empty());
    let is_declared = |name: &str| declared.iter().any(|one| one.name == name);
    let undeclared = all.iter().filter(|one| !is_declared(&one.name));
    let foreign = undeclared.clone().filter(|one| !is_own(one, &caller));
    if given.check && given.prune {
        warn_of_omitted("bindings", "checked", foreign.map(|one| &*one.name).collect());
    }
    let extra = undeclared.filter(|one| is_own(one, &caller));
    let mut kept = Vec::new();
    if given.prune {
        bindings.extend(extra.map(|one| step(&one.name, Some(one), None)));
    } else {
        kept.extend(extra.map(|one| one.name.clone()));
    }
    let plan =
        Plan { bindings, domains, kept, kept_domains, has_own_domains: has_own_domains(&caller) };
    match plan.forbidden(&caller) {
        Some(what) if !given.check => {
            Err(input::wrong(path, format!("you lack permission to change the {what}{UNCHANGED}")))
        }
        _ => Ok(plan),
    }
}

impl Plan {
    /// Names the first binding or domain in the plan that the caller may not change.
    fn forbidden(&self, caller: &Caller) -> Option<String> {
        let is_read_only = |step: &&Step| step.old.as_ref().is_some_and(|old| old.read_only);
        if let Some(step) = self.bindings.iter().find(is_read_only) {
            return Some(format!("binding `{}`", step.binding));
        }
        let step = self.domains.first().filter(|_| caller.role != Role::Admin)?;
        Some(format!("domain `{}`, which needs an admin", step.domain))
    }
}

/// Makes the changes one by one, and stops at the first that fails.
async fn carry_out(plan: &Plan, reason: Option<&str>, service: &Service) -> Result<(), Failure> {
    let count = plan.bindings.len() + plan.domains.len();
    let mut made = 0;
    let mut report = |kind: &str, name: &str, outcome: Result<String, Failure>| {
        if outcome.is_err() {
            crate::notice::warning(&format!(
                "applying the file stopped at the {kind} `{name}`, with {made} of {count} changes made"
            ));
        }
        made += 1;
        say(service, &(outcome? + "\n"))
    };
    for step in &plan.bindings {
        report("binding", &step.binding, make(service, step, reason).await)?;
    }
    for step in &plan.domains {
        report("domain", &step.domain, step.make(service, reason).await)?;
    }
    Ok(())
}

/// How many more bindings the caller can create at most. Operators without a scope have a limit of
/// their own. A team may have less room than this, because it does not see the others' bindings.
fn room(caller: &Caller, all: &[Binding]) -> usize {
    let is_admin = caller.role == Role::Admin;
    let is_unscoped_operator = !is_admin && caller.scopes.is_empty();
    let shares_limit =
        |one: &&Binding| (one.current.rank == Some(BindingRank::Operator)) == is_unscoped_operator;
    let max = if is_admin { BINDINGS_MAX } else { BINDINGS_MAX / 2 };
    max.saturating_sub(all.iter().filter(|one| !one.read_only).filter(shares_limit).count())
}

/// Carries out one step, and returns the text that reports it.
async fn make(
    service: &Service,
    Step { binding: name, old, new, .. }: &Step,
    reason: Option<&str>,
) -> Result<String, Failure> {
    let revision = old.as_ref().map(|old| old.current.revision);
    if let Some(new) = new {
        return Ok(render::changed(&bindings::set(service, name, new, revision, reason).await?));
    }
    service.client.delete_binding(name, revision.unwrap_or_default(), reason).await?;
    Ok(format!("the binding {name} is deleted"))
}

/// Checks each binding of the file against the service, and returns a step for each, even for those
/// without differences. An error that the file has caused is reported with its line.
async fn check_all(
    given: &Apply,
    file: &[Declared],
    old: &[Binding],
    service: &Service,
) -> Result<Vec<Step>, Failure> {
    let mut steps = Vec::new();
    for declared in file {
        let old = old.iter().find(|one| one.name == declared.name);
        let step = if given.check {
            compared(declared, old, service).await
        } else {
            checked(declared, old, service).await
        };
        let step = step.map_err(|failure| match &failure {
            // Only 400, 404 and 422 blame the file. Any other error of the service, such as an
            // outage, is passed on without a line.
            Failure::Service(error)
                if error.problem().is_none_or(|it| !matches!(it.status, 400 | 404 | 422)) =>
            {
                failure
            }
            _ => declared.refused(&(failure.detail() + UNCHANGED), failure.policy_problems()),
        })?;
        steps.push(step);
    }
    Ok(steps)
}

/// Plans the step for one binding without running its policy, for `--check`.
async fn compared(
    declared: &Declared,
    old: Option<&Binding>,
    service: &Service,
) -> Result<Step, Failure> {
    // A binding that the caller may not read is not listed, but must not be reported as missing.
    // The service refuses a request for it.
    if old.is_none() {
        versions::if_found(service.client.binding(&declared.name).await)?;
    }
    let binding = declared.bound_to(&version(declared, service).await?).map_err(Failure::Usage)?;
    Ok(step(&declared.name, old, Some(&binding)))
}

/// Plans the step for one binding. If it has changed, checks that its policy accepts its settings,
/// and back-tests it.
async fn checked(
    declared: &Declared,
    old: Option<&Binding>,
    service: &Service,
) -> Result<Step, Failure> {
    // The default mode is shadow, so a forgotten `mode` would silently end the enforcement. Keeping
    // the old mode would be no remedy, because the file would then not say what runs.
    if !declared.has_mode && old.is_some_and(|old| old.current.mode == BindingMode::Enforce) {
        let why = "it is enforced, but the file gives it no `mode`: add `mode = \"enforce\"`, or \
                   `mode = \"shadow\"` to stop enforcing it";
        return Err(Failure::Usage(why.to_owned()));
    }
    let version = version(declared, service).await?;
    let binding = declared.bound_to(&version).map_err(Failure::Usage)?;
    let mut step = step(&declared.name, old, Some(&binding));
    // Do not run the policy of a binding that is unchanged or being switched off. If it is broken
    // or still compiling, it would otherwise block the whole file, and could not even be switched
    // off.
    if step.differences.is_empty() || binding.mode == Some(BindingMode::Off) {
        return Ok(step);
    }
    // A test with a dummy request makes the service validate the settings.
    let request = PolicyRequest { resource: "a".into(), ..PolicyRequest::default() };
    let test = TestPolicy::new(request, binding.settings.clone());
    service.client.test_policy(&binding.policy, version.version, &test).await?;

    let asked = Backtest::of(&binding, old);
    match service.client.backtest(&binding.policy, version.version, &asked).await {
        Ok(answer) => {
            let tested = step.backtest.insert(answer.value);
            // `count_by` says which locks count towards a quota. The recorded requests have the
            // counts of the old value, so with a new one every verdict of the back-test is
            // uncertain.
            if binding.count_by != Some(old.map(|old| old.current.count_by).unwrap_or_default()) {
                tested.counted_otherwise = tested.evaluated;
            }
        }
        Err(error) if error.code() == Some(Code::InvalidPolicy) => return Err(error.into()),
        // A cluster that records no requests must still get its bindings.
        Err(error) => step.backtest_error = Some(Failure::from(error).detail()),
    }
    Ok(step)
}

/// Finds the policy version for a binding of the file: the one with its version number, or else
/// with its `sha256`, or else the newest. If no stored version has that digest, a later,
/// compatible edition of a built-in policy is accepted too.
async fn version(declared: &Declared, service: &Service) -> Result<PolicyVersion, Failure> {
    let (Some(pinned), None) = (&declared.sha256, declared.policy.version) else {
        return versions::find(service, &declared.policy).await;
    };
    let name = &declared.policy.name;
    let stored = service.client.policy(name).await?.value.versions;
    let same = stored.iter().find(|version| version.sha256 == *pinned);
    let successor = || stored.iter().find(|version| replaces(name, &version.sha256, pinned));
    same.or_else(successor).cloned().ok_or_else(|| {
        Failure::Usage(format!(
            "no version of the policy `{name}` has the SHA-256 {pinned}: push that file first{}",
            file::pin_advice(name)
        ))
    })
}

/// Compares a stored binding with the file's, field by field.
fn step(name: &str, old: Option<&Binding>, new: Option<&SetBinding>) -> Step {
    let from = fields(old.map(|old| old.current.clone().into()));
    let to = fields(new.cloned());
    let action = match (old, new) {
        (None, _) => "create",
        (_, None) => "delete",
        _ => "change",
    };
    Step {
        binding: name.to_owned(),
        action,
        differences: diff::between(&from, &to),
        backtest: None,
        backtest_error: None,
        old: old.cloned(),
        new: new.cloned(),
    }
}

/// Flattens a binding into the keys and values that the file would have for it, such as
/// `settings.max_ttl_ms` and `rules.1.message`.
fn fields(rule: Option<SetBinding>) -> Fields {
    let mut all: Fields = serde_json::from_value(json!(rule.map(Entry::from))).unwrap_or_default();
    if let Some(Value::Object(settings)) = all.remove("settings") {
        all.extend(settings.into_iter().map(|(key, value)| (format!("settings.{key}"), value)));
    }
    if let Some(Value::Array(rules)) = all.remove("rules") {
        for (index, rule) in rules.iter().enumerate() {
            for (key, value) in rule.as_object().into_iter().flatten() {
                all.insert(format!("rules.{}.{key}", index + 1), value.clone());
            }
        }
    }
    all
}

/// Describes which recorded requests a step would refuse. The affected current holders and waiters
/// are listed only in a dry run, because the response to a real change lists them itself.
fn effect(step: &Step, dry_run: bool) -> String {
    if let Some(error) = &step.backtest_error {
        return format!("It could not be tried on the recorded requests: {}\n", escape(error));
    }
    let Some(tested) = &step.backtest else { return String::new() };
    let is_shadow = step.new.as_ref().is_some_and(|new| new.mode == Some(BindingMode::Shadow));
    let affected = render::affected(tested.present.as_ref()).filter(|_| dry_run);
    let affected = affected.map(|text| format!("\n{text}\n")).unwrap_or_default();
    format!("{}\n{affected}", render::preview(tested, is_shadow))
}

#[cfg(test)]
mod tests {
    use super::*;
    use leasehold_wire::api::{AuthMode, BindingRevision, Time};

    #[test]
    fn the_bindings_of_admins_leave_room_for_an_operator() {
        let ranked = |rank| {
            let mut current =
                BindingRevision::new(1, SetBinding::default(), Time(0), String::new());
            current.rank = Some(rank);
            Binding::new(String::new(), current, Vec::new())
        };
        let mut all = vec![ranked(BindingRank::Admin); 1_000];
        all.extend(vec![ranked(BindingRank::Operator); 500]);
        let room_of = |role| room(&Caller::new(String::new(), role, AuthMode::Required), &all);
        assert_eq!([Role::Admin, Role::Operator].map(room_of), [24, 12]);
    }
}
