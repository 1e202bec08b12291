//! `policy apply` and `policy export`: make the bindings match a file, and write that file.
//!
//! `apply` checks and back-tests the whole file before its first change, and deletes last, so that no
//! resource is without its rule in between. Each change is conditional on the revision that was compared.

use super::args::Apply;
use super::file::{self, Declared, Entry, File};
use super::{bindings, input, render, versions};
use crate::escape::escape;
use crate::failure::Failure;
use crate::output::{self, Output};
use crate::service::Service;
use leasehold_builtin_policies::replaces;
use leasehold_wire::api::{
    Backtest, Backtested, Binding, BindingMode, Code, PolicyRequest, PolicyVersion, SetBinding,
    TestPolicy,
};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const UNCHANGED: &str = "; nothing was changed";

/// One binding that differs from the file.
#[derive(Serialize)]
struct Step {
    binding: String,
    /// `create`, `change` or `delete`.
    action: &'static str,
    differences: Vec<Difference>,
    /// What the binding would say to the recorded requests. A binding that will not run has none.
    #[serde(skip_serializing_if = "Option::is_none")]
    backtest: Option<Backtested>,
    /// Why a binding that will run has no back-test.
    #[serde(skip_serializing_if = "Option::is_none")]
    backtest_error: Option<String>,
    #[serde(skip)]
    new: Option<SetBinding>,
}

#[derive(Serialize)]
struct Difference {
    field: String,
    from: Option<Value>,
    to: Option<Value>,
}

pub(super) async fn export(service: &Service) -> Result<(), Failure> {
    let all = service.client.bindings().all().await?;
    let (own, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|one| !one.read_only);
    if !others.is_empty() {
        let names: Vec<_> = others.iter().map(|one| &*one.name).collect();
        crate::notice::warning(&format!(
            "these bindings were not exported because you lack permission to change them: {}",
            names.join(", ")
        ));
    }
    let mut file = File { bindings: BTreeMap::new() };
    let policies = service.client.policies().all().await?;
    for Binding { name, current, .. } in own {
        let stored = policies.iter().filter(|it| it.name == current.policy);
        let version = stored.flat_map(|it| &it.versions).find(|it| it.version == current.version);
        let changed =
            || Failure::Local(format!("the binding `{name}` changed during the export: try again"));
        let sha256 = version.ok_or_else(changed)?.sha256.clone();
        file.bindings.insert(name, Entry::portable(current.into(), sha256));
    }
    let text = toml::to_string(&file).map_err(|error| Failure::Local(error.to_string()))?;
    service.output.show(&file, |_| text.trim_end())
}

pub(super) async fn apply(given: &Apply, service: &Service) -> Result<(), Failure> {
    let Apply { file: path, reason, .. } = given;
    let declared = file::read(path, UNCHANGED)?;
    let all = service.client.bindings().all().await?;
    let mut steps = check_all(&declared, &all, service).await?;
    let old = |name: &str| all.iter().find(|one| one.name == name);
    steps.retain(|step| !step.differences.is_empty());
    if let Some(step) =
        steps.iter().find(|step| old(&step.binding).is_some_and(|old| old.read_only))
    {
        return Err(input::wrong(
            path,
            format!(
                "you lack permission to change the binding `{}`; nothing was changed",
                step.binding
            ),
        ));
    }
    let is_declared = |name: &str| declared.iter().any(|one| one.name == name);
    let extra = all.iter().filter(|one| !one.read_only && !is_declared(&one.name));
    let mut kept: Vec<&str> = Vec::new();
    if given.prune {
        steps.extend(extra.map(|one| step(&one.name, Some(one), None)));
    } else {
        kept.extend(extra.map(|one| one.name.as_str()));
    }

    let say =
        |line: String| if service.output == Output::Json { Ok(()) } else { output::line(&line) };
    let dry_run = given.dry_run;
    steps.iter().try_for_each(|step| say(shown(step) + &effect(step, dry_run)))?;
    if !kept.is_empty() {
        say(format!("Not in the file, and kept without --prune: {}", kept.join(", ")))?;
    }
    if !dry_run {
        for (made, step) in steps.iter().enumerate() {
            let outcome = make(service, step, old(&step.binding), reason.text()).await;
            if outcome.is_err() {
                crate::notice::warning(&format!(
                    "applying the file stopped at the binding `{}`, with {made} of {} changes made",
                    step.binding,
                    steps.len()
                ));
            }
            say(outcome? + "\n")?;
        }
    }
    service.output.show(&json!({"changes": steps, "kept": kept, "applied": !dry_run}), |_| {
        match steps.len() {
            0 => "No change: the bindings already match the file.".to_owned(),
            count if dry_run => format!("Changes: {count}. Nothing was done."),
            count => format!("Changes: {count}. All were applied."),
        }
    })
}

async fn make(
    service: &Service,
    Step { binding: name, new, .. }: &Step,
    old: Option<&Binding>,
    reason: Option<&str>,
) -> Result<String, Failure> {
    let revision = old.map(|old| old.current.revision);
    if let Some(new) = new {
        return Ok(render::changed(&bindings::set(service, name, new, revision, reason).await?));
    }
    service.client.delete_binding(name, revision.unwrap_or_default(), reason).await?;
    Ok(format!("the binding {name} is deleted"))
}

/// A step for each binding of a file, with its version, and with settings that its policy accepts.
async fn check_all(
    file: &[Declared],
    old: &[Binding],
    service: &Service,
) -> Result<Vec<Step>, Failure> {
    let mut steps = Vec::new();
    for declared in file {
        let old = old.iter().find(|one| one.name == declared.name);
        let step = checked(declared, old, service).await.map_err(|failure| match &failure {
            Failure::Service(error)
                if error.problem().is_none_or(|it| !matches!(it.status, 400 | 404 | 422)) =>
            {
                failure
            }
            _ => declared.wrong(&(failure.detail() + UNCHANGED)),
        })?;
        steps.push(step);
    }
    Ok(steps)
}

async fn checked(
    declared: &Declared,
    old: Option<&Binding>,
    service: &Service,
) -> Result<Step, Failure> {
    // Keeping the old mode would be no remedy, because the file would no longer say what runs.
    if !declared.has_mode && old.is_some_and(|old| old.current.mode == BindingMode::Enforce) {
        let why = "it is enforced, but the file gives it no `mode`: add `mode = \"enforce\"`, or \
                   `mode = \"shadow\"` to stop enforcing it";
        return Err(Failure::Usage(why.to_owned()));
    }
    let version = version(declared, service).await?;
    let binding = declared.bound_to(&version).map_err(Failure::Usage)?;
    let mut step = step(&declared.name, old, Some(&binding));
    // A policy that is broken or still compiling holds up neither its own end nor another binding.
    if step.differences.is_empty() || binding.mode == Some(BindingMode::Off) {
        return Ok(step);
    }
    let request = PolicyRequest { resource: "a".into(), ..PolicyRequest::default() };
    let test = TestPolicy::new(request, binding.settings.clone());
    service.client.test_policy(&binding.policy, version.version, &test).await?;

    let asked = Backtest::of(&binding, old);
    match service.client.backtest(&binding.policy, version.version, &asked).await {
        Ok(answer) => {
            let tested = step.backtest.insert(answer.value);
            // The service does not know the new `count_by`, and has only the recorded counts.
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

/// The version with the entry's number, or else with its digest, or else the newest.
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

fn step(name: &str, old: Option<&Binding>, new: Option<&SetBinding>) -> Step {
    let from = fields(old.map(|old| old.current.clone().into()));
    let to = fields(new.cloned());
    let names: BTreeSet<_> = from.keys().chain(to.keys()).collect();
    let pairs = names.into_iter().map(|field| Difference {
        field: field.clone(),
        from: from.get(field).cloned(),
        to: to.get(field).cloned(),
    });
    let action = match (old, new) {
        (None, _) => "create",
        (_, None) => "delete",
        _ => "change",
    };
    Step {
        binding: name.to_owned(),
        action,
        differences: pairs.filter(|one| one.from != one.to).collect(),
        backtest: None,
        backtest_error: None,
        new: new.cloned(),
    }
}

/// What the file would say of a rule, by key.
fn fields(rule: Option<SetBinding>) -> BTreeMap<String, Value> {
    let mut all: BTreeMap<String, Value> =
        serde_json::from_value(json!(rule.map(Entry::from))).unwrap_or_default();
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

fn shown(step: &Step) -> String {
    let lines = step.differences.iter().flat_map(|Difference { field, from, to }| {
        let line = move |sign: char, value: &Value| {
            format!("  {sign} {}", escape(&format!("{field} = {value}")))
        };
        from.iter().map(move |it| line('-', it)).chain(to.iter().map(move |it| line('+', it)))
    });
    [format!("{} {}", step.action, step.binding)]
        .into_iter()
        .chain(lines)
        .map(|line| line + "\n")
        .collect()
}

/// Whom a step would refuse. A change that is made names the holders and waiters in its own answer.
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
