//! `policy test --cases`: runs a JSON file of test cases against one policy, or against a TOML file
//! of bindings.
//!
//! A case has a request, and the fields that it expects in the *outcome*, the policy's answer. Only
//! those fields are compared. The outcome's `verdict` is `allow`, `deny`, `shed` (retry later), or
//! `adjust`, which allows the request with changes such as a cap on its TTL.

use super::{bindings, local, written};
use clap::ArgMatches;
use leasehold_cli::Failure;
use leasehold_cli::escape::escape;
use leasehold_cli::output;
use leasehold_cli::policy::{LocalPolicy, Test, input};
use leasehold_policy_host::Offline;
use leasehold_policy_host::sandbox::Policy;
use leasehold_process::exit;
use leasehold_wire::api::{PolicyFacts, PolicyInput, PolicyOutcome, Settings};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::path::Path;
use std::process::ExitCode;

/// The fields of an outcome that a case can expect.
const FIELDS: [&str; 8] =
    ["verdict", "code", "reason", "ttl_ms", "wait_ms", "priority", "retry_after_ms", "notes"];

/// A further field that a case can expect with a file of bindings: the binding that has refused the
/// request.
const BINDING: &str = "binding";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Case {
    name: String,
    #[serde(default)]
    settings: Settings,
    request: Value,
    /// The simulated load that the policy sees, such as the length of the lock's queue.
    #[serde(default)]
    load: Map<String, Value>,
    #[serde(default)]
    facts: PolicyFacts,
    /// The expected fields of the outcome. A `null` expects the field to be absent.
    expect: Map<String, Value>,
}

/// The result of one case, which is also its JSON output.
#[derive(Serialize)]
struct Tried {
    name: String,
    /// Why the case failed, or `None` if it passed.
    failure: Option<String>,
    /// The fuel (Wasm instructions) that the evaluation used. Absent with a file of bindings.
    #[serde(skip_serializing_if = "Option::is_none")]
    fuel: Option<u64>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    notes: Vec<String>,
}

/// Runs the cases in `path` against one policy.
pub(super) fn run(
    source: &LocalPolicy,
    path: &Path,
    given: &ArgMatches,
) -> Result<ExitCode, Failure> {
    let cases = parse(&input::text(path)?, &FIELDS).map_err(|why| input::wrong(path, why))?;
    let policy = local::load(source, &input::wasm(&source.file)?)?;
    report(cases.into_iter().map(|(case, asked)| try_one(&policy, case, &asked)).collect(), given)
}

/// Runs the cases in `path` against a file of bindings.
pub(super) fn run_on_bindings(
    flags: &Test,
    path: &Path,
    given: &ArgMatches,
) -> Result<ExitCode, Failure> {
    let fields = [&FIELDS[..], &[BINDING]].concat();
    let cases = parse(&input::text(path)?, &fields).map_err(|why| input::wrong(path, why))?;
    if let Some((Case { name, .. }, _)) = cases.iter().find(|(case, _)| !case.settings.is_empty()) {
        let why = format!("the test case `{name}` has settings, but the bindings have their own");
        return Err(input::wrong(path, why));
    }
    let offline = bindings::load(flags)?;
    report(cases.into_iter().map(|(case, asked)| try_all(&offline, case, asked)).collect(), given)
}

fn report(tried: Vec<Tried>, given: &ArgMatches) -> Result<ExitCode, Failure> {
    let failed = tried.iter().filter(|one| one.failure.is_some()).count();
    let passed = tried.len() - failed;
    let summary = json!({"passed": passed, "failed": failed, "cases": tried});
    output::format(given).show(&summary, |_| {
        let lines = tried.iter().map(|Tried { name, failure, fuel, notes }| {
            let name = escape(name);
            let line = match (failure, fuel) {
                (Some(why), _) => format!("FAILED  {name}: {}", escape(why)),
                (None, Some(fuel)) => format!("ok      {name} (fuel {fuel})"),
                (None, None) => format!("ok      {name}"),
            };
            format!("{line}{}\n", local::notes(notes, "        "))
        });
        format!("{}{passed} passed, {failed} failed", lines.collect::<String>())
    })?;
    Ok(ExitCode::from(if failed == 0 { 0 } else { exit::REFUSED }))
}

/// Parses the cases, which may expect only `fields`. Refuses an empty list and a case that expects
/// nothing, because such a test could never fail.
fn parse(text: &str, fields: &[&str]) -> Result<Vec<(Case, PolicyInput)>, String> {
    let cases: Vec<Case> = serde_json::from_str(text).map_err(|error| {
        let is_list = text.trim_start().starts_with('[');
        if error.is_data() && is_list {
            return error.to_string();
        }
        let example =
            r#"[{"name": "a", "request": {"resource": "a/1"}, "expect": {"verdict": "allow"}}]"#;
        format!("test cases must be a JSON list without comments, like {example}: {error}")
    })?;
    for Case { name, expect, .. } in &cases {
        let unknown = expect.keys().find(|key| !fields.contains(&key.as_str()));
        if expect.is_empty() || unknown.is_some() {
            let what = unknown.map_or("nothing".to_owned(), |key| format!("`{key}`"));
            return Err(format!(
                "the test case `{name}` expects {what}; `expect` must have one or more of these \
                 fields: {}",
                fields.join(", ")
            ));
        }
    }
    let with_input = |case: Case| match written::input(case.request.clone(), &json!(case.load)) {
        Ok(asked) => Ok((case, asked)),
        Err((part, why)) => Err(format!("in the {part} of the test case `{}`: {why}", case.name)),
    };
    if cases.is_empty() {
        Err("the list of test cases is empty".to_owned())
    } else {
        cases.into_iter().map(with_input).collect()
    }
}

/// Runs one case against a single policy.
fn try_one(policy: &Policy, mut case: Case, asked: &PolicyInput) -> Tried {
    let typed = |(key, value): (String, _)| match input::typed(policy.about(), &key, value) {
        Ok(value) => Ok((key, value)),
        Err(why) => Err(format!("the setting `{key}`: {why}")),
    };
    let settings: Result<Settings, String> = case.settings.into_iter().map(typed).collect();
    let settings = settings
        .and_then(|settings| local::prepare(policy, &settings).map_err(|refused| refused.detail()));
    let mut tried = Tried { name: case.name, failure: None, fuel: Some(0), notes: Vec::new() };
    match settings.map(|settings| policy.evaluate(asked, &case.facts, &settings)) {
        Ok(Ok(answer)) => {
            let PolicyOutcome { ttl_ms, wait_ms, priority, .. } = answer.outcome;
            let is_within_cap = ttl_ms.is_some_and(|cap_ms| asked.request.ttl_ms <= cap_ms);
            // The policy has only capped the TTL, and the request is within the cap. A node counts
            // that as allowed, so a case that expects `allow` passes on this `adjust`.
            if is_within_cap && wait_ms.is_none() && priority.is_none() {
                accept_cap_for_allow(&mut case.expect);
            }
            tried.failure = difference(&case.expect, &answer.outcome, None);
            tried.fuel = Some(answer.fuel);
            tried.notes = answer.outcome.notes;
        }
        Ok(Err(failure)) => {
            tried.failure = Some(failure.to_string());
            tried.notes = failure.last_words.map(|words| words.notes).unwrap_or_default();
        }
        Err(why) => tried.failure = Some(why),
    }
    tried
}

/// Runs one case against all bindings of a file.
fn try_all(offline: &Offline, mut case: Case, asked: PolicyInput) -> Tried {
    let judged = bindings::judge(offline, asked, case.facts);
    let binding = judged.binding.as_deref();
    if judged.is_only_capped {
        accept_cap_for_allow(&mut case.expect);
    }
    let failure = match &judged.outcome {
        Ok(outcome) => difference(&case.expect, outcome, binding),
        Err(why) => Some(format!("binding {}: {why}", binding.unwrap_or_default())),
    };
    let failure = failure.map(|why| match bindings::shadow_hint(&judged) {
        Some(hint) => format!("{why} ({hint})"),
        None => why,
    });
    let mut notes = judged.outcome.map(|outcome| outcome.notes).unwrap_or_default();
    if judged.is_unbound {
        notes.push("no binding matches this request".to_owned());
    }
    if failure.is_none() && binding.is_none() {
        let hint = |name| {
            format!(
                "the binding {name} would refuse this, but is in shadow mode. Test it with --enforce"
            )
        };
        notes.extend(judged.refused_in_shadow.iter().map(hint));
    }
    Tried { name: case.name, failure, fuel: None, notes }
}

/// Lets a case that expects `allow` pass on the verdict `adjust`. Call this if the only adjustment
/// is a TTL cap that the request is already within, because a node counts such a request as
/// allowed.
fn accept_cap_for_allow(expect: &mut Map<String, Value>) {
    if let Some(verdict) = expect.get_mut("verdict").filter(|verdict| **verdict == "allow") {
        *verdict = "adjust".into();
    }
}

/// Says how the outcome differs from the expected fields, or returns `None` if the case passes.
fn difference(
    expect: &Map<String, Value>,
    outcome: &PolicyOutcome,
    binding: Option<&str>,
) -> Option<String> {
    let mut got = json!(outcome);
    if let Some(name) = binding {
        got[BINDING] = name.into();
    }
    let equal = |(key, value): (&String, &Value)| {
        got[key] == *value || (key == "notes" && json!(outcome.notes) == *value)
    };
    if !expect.iter().all(equal) {
        return Some(format!("expected {}, got {got}", json!(expect)));
    }
    // A CEL rule that cannot be evaluated denies the request. A case that expects a denial would
    // pass by accident, so it must name that error's code to pass.
    let code = outcome.code.as_deref().filter(|code| is_error_of_rule(code))?;
    (!expect.contains_key("code")).then(|| format!("it is denied only because a rule could not be evaluated; if that is intended, expect \"code\": \"{code}\". Got {got}"))
}

/// Whether the policy `cel` has denied a request because an expression could not be evaluated, for
/// example because it reads a misspelt key.
fn is_error_of_rule(code: &str) -> bool {
    let number = code.strip_prefix("rule_").and_then(|rest| rest.strip_suffix("_error"));
    matches!(code, "max_ttl_error" | "not_before_error")
        || number.is_some_and(|number| number.parse::<u32>().is_ok())
}
