//! `policy test --cases`: compares a policy's outcomes with a list of expected ones.

use super::local;
use clap::ArgMatches;
use leasehold_cli::Failure;
use leasehold_cli::output::{self, escape};
use leasehold_cli::policy::input;
use leasehold_policy_host::sandbox::Policy;
use leasehold_process::exit;
use leasehold_wire::{PolicyInput, PolicyLoad, PolicyOutcome, PolicyRequest, Settings};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};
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
    request: PolicyRequest,
    #[serde(default)]
    load: PolicyLoad,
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

pub(super) fn run(given: &ArgMatches) -> Result<ExitCode, Failure> {
    let cases = parse(&input::file(given, "cases")?);
    let cases = cases.map_err(|why| Failure::Usage(escape(&format!("--cases: {why}"))))?;
    let policy = local::load(given, &input::file(given, "file")?)?;
    let tried: Vec<Tried> = cases.into_iter().map(|case| try_one(&policy, case)).collect();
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
fn parse(text: &[u8]) -> Result<Vec<Case>, String> {
    if matches!(text, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]) {
        return Err("the file is UTF-16: save it as UTF-8".to_owned());
    }
    let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text);
    let cases: Vec<Case> = serde_json::from_slice(text).map_err(|error| error.to_string())?;
    for Case { name, expect, .. } in &cases {
        let unknown = expect.keys().find(|key| !FIELDS.contains(&key.as_str()));
        if expect.is_empty() || unknown.is_some() {
            let what = unknown.map_or("nothing".to_owned(), |key| format!("`{key}`"));
            return Err(format!("`{name}` expects {what}; an outcome has {}", FIELDS.join(", ")));
        }
    }
    if cases.is_empty() { Err("the list is empty".to_owned()) } else { Ok(cases) }
}

fn try_one(policy: &Policy, case: Case) -> Tried {
    let asked = PolicyInput::new(case.request, case.load);
    let answer = local::prepare(policy, &case.settings)
        .map_err(|refused| refused.detail())
        .and_then(|settings| policy.evaluate(&asked, &settings).map_err(|why| why.to_string()));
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
