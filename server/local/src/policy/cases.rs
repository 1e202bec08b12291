//! `policy test --cases`: compares a policy's outcomes with a list of expected ones.

use super::{local, written};
use clap::ArgMatches;
use leasehold_cli::Failure;
use leasehold_cli::output::{self, escape};
use leasehold_cli::policy::{LocalPolicy, input};
use leasehold_policy_host::sandbox::Policy;
use leasehold_process::exit;
use leasehold_wire::api::{PolicyFacts, PolicyInput, PolicyOutcome, Settings};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
use std::path::Path;
use std::process::ExitCode;

/// The fields of an outcome.
const FIELDS: [&str; 8] =
    ["verdict", "code", "reason", "ttl_ms", "wait_ms", "priority", "retry_after_ms", "notes"];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Case {
    name: String,
    #[serde(default)]
    settings: Settings,
    request: Value,
    #[serde(default)]
    load: Map<String, Value>,
    #[serde(default)]
    facts: PolicyFacts,
    /// `null` expects a field to be absent.
    expect: Map<String, Value>,
}

#[derive(Serialize)]
struct Tried {
    name: String,
    /// Why the case failed.
    failure: Option<String>,
    fuel: u64,
}

pub(super) fn run(
    source: &LocalPolicy,
    path: &Path,
    given: &ArgMatches,
) -> Result<ExitCode, Failure> {
    let cases = parse(&input::text(path)?).map_err(|why| input::wrong(path, why))?;
    let policy = local::load(source, &input::wasm(&source.file)?)?;
    let tried: Vec<Tried> =
        cases.into_iter().map(|(case, asked)| try_one(&policy, case, &asked)).collect();
    let failed = tried.iter().filter(|one| one.failure.is_some()).count();
    let passed = tried.len() - failed;
    let summary = json!({"passed": passed, "failed": failed, "cases": tried});
    output::format(given).show(&summary, |_| {
        let lines = tried.iter().map(|Tried { name, failure, fuel }| match failure {
            Some(why) => format!("FAILED  {}: {}\n", escape(name), escape(why)),
            None => format!("ok      {} (fuel {fuel})\n", escape(name)),
        });
        format!("{}{passed} passed, {failed} failed", lines.collect::<String>())
    })?;
    Ok(ExitCode::from(if failed == 0 { 0 } else { exit::REFUSED }))
}

/// Refuses a file that could not fail.
fn parse(text: &str) -> Result<Vec<(Case, PolicyInput)>, String> {
    let cases: Vec<Case> = serde_json::from_str(text).map_err(|error| error.to_string())?;
    for Case { name, expect, .. } in &cases {
        let unknown = expect.keys().find(|key| !FIELDS.contains(&key.as_str()));
        if expect.is_empty() || unknown.is_some() {
            let what = unknown.map_or("nothing".to_owned(), |key| format!("`{key}`"));
            return Err(format!(
                "the test case `{name}` expects {what}; `expect` must have one or more of these \
                 fields: {}",
                FIELDS.join(", ")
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

fn try_one(policy: &Policy, case: Case, asked: &PolicyInput) -> Tried {
    let typed = |(key, value): (String, _)| match input::typed(policy.about(), &key, value) {
        Ok(value) => Ok((key, value)),
        Err(why) => Err(format!("the setting `{key}`: {why}")),
    };
    let settings: Result<Settings, String> = case.settings.into_iter().map(typed).collect();
    let answer = settings
        .and_then(|settings| local::prepare(policy, &settings).map_err(|refused| refused.detail()))
        .and_then(|settings| {
            policy.evaluate(asked, &case.facts, &settings).map_err(|why| why.to_string())
        });
    let (failure, fuel) = match answer {
        Ok(answer) => (difference(&case.expect, &answer.outcome), answer.fuel),
        Err(why) => (Some(why), 0),
    };
    Tried { name: case.name, failure, fuel }
}

fn difference(expect: &Map<String, Value>, outcome: &PolicyOutcome) -> Option<String> {
    let got = json!(outcome);
    let equal = |(key, value): (&String, &Value)| {
        got[key] == *value || (key == "notes" && json!(outcome.notes) == *value)
    };
    (!expect.iter().all(equal)).then(|| format!("expected {}, got {got}", json!(expect)))
}
