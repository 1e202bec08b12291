//! `policy apply` and `policy export`: the bindings as a TOML file.
//!
//! `apply` checks the whole file before its first change, and deletes last, so that no resource is
//! without its rule in between. Each change is conditional on the revision that was compared.

use super::args::{Apply, Named, named};
use super::mistakes::point_at_mistakes;
use super::rules::{self, Rule, RuleSet};
use super::{bindings, input, render, versions};
use crate::failure::Failure;
use crate::output::{self, Output, escape};
use crate::service::Service;
use leasehold_wire::api::pattern::{Pattern, doubt};
use leasehold_wire::api::policy_version::{NAME_ALLOWED, is_name};
use leasehold_wire::api::{
    Binding, BindingMode, BindingRole, CountBy, OnFailure, PolicyRequest, SetBinding, Settings,
    TestPolicy,
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use toml::Spanned;

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct File<K: Ord> {
    /// Required, so that an empty file prunes nothing.
    bindings: BTreeMap<K, Entry>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    pattern: String,
    #[serde(default, skip_serializing_if = "is_default")]
    except: Vec<String>,
    /// `NAME` or `NAME@VERSION`. An entry with rules needs none.
    #[serde(default)]
    policy: String,
    #[serde(default)]
    mode: BindingMode,
    #[serde(default, skip_serializing_if = "is_default")]
    role: BindingRole,
    #[serde(default, skip_serializing_if = "is_default")]
    order: u32,
    #[serde(default, skip_serializing_if = "is_default")]
    on_failure: OnFailure,
    #[serde(default, skip_serializing_if = "is_default")]
    on_renew: bool,
    #[serde(default, skip_serializing_if = "is_default")]
    count_by: CountBy,
    #[serde(default, skip_serializing_if = "is_default")]
    settings: Settings,
    #[serde(default, skip_serializing_if = "is_default")]
    max_ttl: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    rules: Vec<Rule>,
}

impl Entry {
    /// Turns `rules` and `max_ttl` into the policy and the settings that they stand for.
    fn expand_rules(&mut self) -> Result<(), String> {
        let written =
            RuleSet { rules: std::mem::take(&mut self.rules), max_ttl: self.max_ttl.take() };
        if self.policy.is_empty() {
            if written.is_empty() {
                return Err("a binding needs `policy` or `rules`".to_owned());
            }
            self.policy = rules::POLICY.to_owned();
        }
        written.add_to(&mut self.settings).map_err(|key| {
            format!(
                "`{key}` is set twice, by the binding's `rules` or `max_ttl` and in its \
                 `settings`: remove the key from `settings`"
            )
        })
    }

    /// The binding of an entry whose rules are expanded, for this version of its policy.
    fn into_rule(self, policy: String, version: u64) -> SetBinding {
        let mut rule = SetBinding::new(self.pattern, policy);
        rule.except = Some(self.except);
        rule.version = Some(version);
        rule.mode = Some(self.mode);
        rule.role = self.role;
        rule.order = self.order;
        rule.on_failure = self.on_failure;
        rule.on_renew = self.on_renew;
        rule.count_by = Some(self.count_by);
        rule.settings = self.settings;
        rule
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl From<SetBinding> for Entry {
    fn from(mut rule: SetBinding) -> Self {
        let RuleSet { rules, max_ttl } = RuleSet::take(&rule.policy, &mut rule.settings);
        Self {
            pattern: rule.pattern,
            except: rule.except.unwrap_or_default(),
            policy: format!("{}@{}", rule.policy, rule.version.unwrap_or_default()),
            mode: rule.mode.unwrap_or_default(),
            role: rule.role,
            order: rule.order,
            on_failure: rule.on_failure,
            on_renew: rule.on_renew,
            count_by: rule.count_by.unwrap_or_default(),
            settings: rule.settings,
            max_ttl,
            rules,
        }
    }
}

/// One binding that differs from the file.
#[derive(Serialize)]
struct Step {
    binding: String,
    /// `create`, `change` or `delete`.
    action: &'static str,
    differences: Vec<Difference>,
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
    let all = service.client.api().bindings().all().await?;
    let (own, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|one| !one.read_only);
    if !others.is_empty() {
        let names: Vec<_> = others.iter().map(|one| &*one.name).collect();
        crate::notice::warning(&format!(
            "these bindings were not exported because you lack permission to change them: {}",
            names.join(", ")
        ));
    }
    let entries = own.into_iter().map(|one| (one.name, SetBinding::from(one.current).into()));
    let file = File { bindings: entries.collect() };
    let text = toml::to_string(&file).map_err(|error| Failure::Local(error.to_string()))?;
    service.output.show(&file, |_| text.trim_end())
}

pub(super) async fn apply(given: &Apply, service: &Service) -> Result<(), Failure> {
    let Apply { file: path, reason, .. } = given;
    let wanted = read(path, service).await?;
    let all = service.client.api().bindings().all().await?;
    let old = |name: &str| all.iter().find(|one| one.name == name);
    let mut steps: Vec<_> =
        wanted.iter().map(|(name, new)| step(name, old(name), Some(new))).collect();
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
    let extra = all.iter().filter(|one| !one.read_only && !wanted.contains_key(&one.name));
    let mut kept: Vec<&str> = Vec::new();
    if given.prune {
        steps.extend(extra.map(|one| step(&one.name, Some(one), None)));
    } else {
        kept.extend(extra.map(|one| one.name.as_str()));
    }

    let say =
        |line: String| if service.output == Output::Json { Ok(()) } else { output::line(&line) };
    steps.iter().try_for_each(|step| say(shown(step)))?;
    if !kept.is_empty() {
        say(format!("Not in the file, and kept without --prune: {}", kept.join(", ")))?;
    }
    let dry_run = given.dry_run;
    for (made, step) in steps.iter().filter(|_| !dry_run).enumerate() {
        say(make(service, step, old(&step.binding), reason.text()).await.inspect_err(|_| {
            let (name, all) = (&step.binding, steps.len());
            crate::notice::warning(&format!(
                "applying the file stopped at the binding `{name}`, with {made} of {all} changes \
                 made"
            ));
        })?)?;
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
        return Ok(render::changed(
            &bindings::set(service, name, new, old, revision, reason).await?,
        ));
    }
    service.client.delete_binding(name, revision.unwrap_or_default(), reason).await?;
    Ok(format!("the binding {name} is deleted"))
}

/// The rules of a file, with their versions, and with settings that their policies accept.
async fn read(path: &Path, service: &Service) -> Result<BTreeMap<String, SetBinding>, Failure> {
    // A rule of several lines must not differ between two checkouts of one file.
    let text = input::text(path)?.replace("\r\n", "\n");
    let at = |offset: usize, why: &str| {
        let line = text.get(..offset).unwrap_or_default().matches('\n').count() + 1;
        input::wrong(path, format!("line {line}: {why}"))
    };
    let file: File<Spanned<String>> = toml::from_str(&text).map_err(|error| {
        let why = match error.message() {
            "missing field `bindings`" => {
                "the file has no table like [bindings.NAME]; to declare no bindings at all, write \
                 [bindings]"
            }
            other => other,
        };
        let hint = crate::settings::space_hint(&text, &error);
        at(error.span().map_or(0, |span| span.start), &format!("{why}{hint}"))
    })?;
    let mut rules = BTreeMap::new();
    for (name, mut entry) in file.bindings {
        let (start, name) = (name.span().start, name.into_inner());
        let wrong = |why: &str| at(start, &format!("binding `{name}`: {why}; nothing was changed"));
        if !is_name(&name) {
            return Err(wrong(&format!("a binding name must have {NAME_ALLOWED}")));
        }
        entry.expand_rules().map_err(|why| wrong(&why))?;
        let settings = entry.settings.clone();
        let rule = checked(entry, service).await.map_err(|failure| match &failure {
            Failure::Service(error)
                if error.problem().is_none_or(|it| !matches!(it.status, 400 | 404 | 422)) =>
            {
                failure
            }
            _ => point_at_mistakes(wrong(&failure.detail()), &settings),
        })?;
        rules.insert(name, rule);
    }
    Ok(rules)
}

async fn checked(mut entry: Entry, service: &Service) -> Result<SetBinding, Failure> {
    Pattern::parse(&entry.pattern)
        .and_then(|it| it.exceptions(&entry.except))
        .map_err(|wrong| Failure::Usage(wrong.to_string()))?;
    [&entry.pattern]
        .into_iter()
        .chain(&entry.except)
        .filter_map(|it| doubt(it))
        .for_each(|doubt| crate::notice::warning(&doubt));
    let named: Named = named(&entry.policy).map_err(|why| Failure::Usage(why.into()))?;
    let version = versions::find(service, &named).await?;
    for (key, value) in &mut entry.settings {
        *value = input::typed(&version.about, key, value.clone())
            .map_err(|why| Failure::Usage(format!("`{key}`: {why}")))?;
    }
    input::warn_of_doubt(&version.about, &entry.settings);
    // A binding can be switched off while its policy is broken.
    if entry.mode != BindingMode::Off {
        let request = PolicyRequest { resource: "a".into(), ..PolicyRequest::default() };
        let test = TestPolicy::new(request, entry.settings.clone());
        service.client.api().test_policy(&named.name, version.version, &test).await?;
    }
    Ok(entry.into_rule(named.name, version.version))
}

fn step(name: &str, old: Option<&Binding>, new: Option<&SetBinding>) -> Step {
    let (from, to) = (fields(old.map(|old| old.current.clone().into())), fields(new.cloned()));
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exported_rules_are_read_back_unchanged() {
        for settings in [
            json!({"rules": ["a == \"b\" &&\n  c.matches('\\\\d')", "d"], "messages": ["", "Nö, 'x'"]}),
            json!({"rules": ["a"], "max_ttl": "duration(\"1s\")"}),
            json!({"rules": [], "max_ttl": "ttl"}),
            json!({"rules": ["a"], "messages": ["one", "too many"]}),
        ] {
            let settings: Settings = serde_json::from_value(settings).expect("settings");
            let mut bound = SetBinding::new("", rules::POLICY);
            bound.settings = settings.clone();
            let exported = toml::to_string(&Entry::from(bound)).expect("TOML");
            let mut entry: Entry = toml::from_str(&exported).expect("an entry");
            entry.expand_rules().expect("nothing is set twice");
            assert_eq!(entry.settings, settings, "{exported}");
        }
    }
}
