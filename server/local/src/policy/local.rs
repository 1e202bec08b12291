//! `policy check`, `policy test --request` and `policy bench`: the commands that run a single
//! policy on this machine.
//!
//! They load the policy into the same Wasm sandbox that a node uses. A policy sees its settings,
//! the request, the server's *load*, and further *facts* such as the locks that the client already
//! holds. All of these come from flags here. *Fuel* is the sandbox's count of executed
//! instructions.

use super::written;
use clap::ArgMatches;
use leasehold_cli::Failure;
use leasehold_cli::escape::escape;
use leasehold_cli::output;
use leasehold_cli::policy::{Bench, Context, LocalPolicy, Test, input, point_at_mistakes, render};
use leasehold_policy_host::refused_settings;
use leasehold_policy_host::sandbox::{self, Cache, Evaluation, Policy, Prepared, Sandbox};
use leasehold_wire::api::{Code, PolicyFacts, PolicyInput, Problem, Settings, Time};
use serde_json::{Value, json};
use std::path::Path;
use std::time::Instant;

/// Validates a policy, and its settings if any are given, and prints its description.
pub(super) fn check(source: &LocalPolicy, given: &ArgMatches) -> Result<(), Failure> {
    let wasm = input::wasm(&source.file)?;
    let policy = load(source, &wasm)?;
    if input::has_settings(source) {
        settings(given, &policy)?;
    }
    let (bytes, tier, sha256) = (wasm.len(), policy.tier().name(), sandbox::sha256(&wasm));
    let checked = json!({"bytes": bytes, "tier": tier, "sha256": sha256, "about": policy.about()});
    output::format(given).show(&checked, |_| {
        let about = render::about(policy.about());
        format!("valid: {bytes} bytes, {tier} tier, sha256 {sha256}\n\n{about}")
    })
}

/// Evaluates one request, and prints the outcome.
pub(super) fn test(flags: &Test, given: &ArgMatches) -> Result<(), Failure> {
    let asked = asked(flags.request.as_deref(), &flags.context)?;
    let (at, ttl_ms) = (Time(asked.request.received_ms), asked.request.ttl_ms);
    let Evaluation { outcome, fuel, memory_bytes } =
        evaluator(&flags.policy, &flags.context, given, asked)?()?;
    let tested = json!({"outcome": outcome, "at": at, "fuel": fuel, "memory_bytes": memory_bytes});
    output::format(given).show(&tested, |_| {
        let mut lines = vec![render::outcome(&outcome) + &notes(&outcome.notes, "")];
        lines.push(format!(
            "asked at {at} for a TTL of {ttl_ms} ms; fuel {fuel}, memory {} KiB",
            memory_bytes / 1024
        ));
        lines.join("\n")
    })
}

/// Evaluates one request many times, and prints percentiles of the time.
pub(super) fn bench(flags: &Bench, given: &ArgMatches) -> Result<(), Failure> {
    let asked = asked(Some(flags.request.as_str()), &flags.context)?;
    let evaluate = evaluator(&flags.policy, &flags.context, given, asked)?;
    // The first call maps the memory, and is not timed.
    let Evaluation { outcome, fuel, .. } = evaluate()?;
    let calls = flags.calls;
    let mut times = Vec::new();
    for _ in 0..calls {
        let begun = Instant::now();
        evaluate()?;
        times.push(begun.elapsed());
    }
    times.sort_unstable();
    let at = |percent: usize| times[(times.len() * percent).div_ceil(100) - 1];
    let [p50, p99] = [50, 99].map(|percent| at(percent).as_nanos() as f64 / 1e3);
    let timed =
        json!({"calls": calls, "p50_us": p50, "p99_us": p99, "fuel": fuel, "outcome": outcome});
    output::format(given).show(&timed, |_| {
        let outcome = render::outcome(&outcome);
        let build = if cfg!(debug_assertions) { " (a release build is faster)" } else { "" };
        format!("{outcome}\n{calls} calls: P50 {p50:.1} µs, P99 {p99:.1} µs, fuel {fuel}{build}")
    })
}

/// Loads the policy and checks its settings. Returns a function that evaluates the request `asked`.
fn evaluator(
    source: &LocalPolicy,
    context: &Context,
    given: &ArgMatches,
    asked: PolicyInput,
) -> Result<impl Fn() -> Result<Evaluation, Failure>, Failure> {
    let facts = facts(context)?;
    let policy = load(source, &input::wasm(&source.file)?)?;
    let settings = settings(given, &policy)?;
    Ok(move || policy.evaluate(&asked, &facts, &settings).map_err(failed))
}

/// Converts a policy's failure, and attaches the notes that the policy wrote before it failed.
fn failed(why: sandbox::Failure) -> Failure {
    let failure = Failure::Policy(why.to_string());
    match why.last_words {
        Some(words) if !words.notes.is_empty() => {
            Failure::WithExcerpt(Box::new(failure), notes(&words.notes, ""))
        }
        _ => failure,
    }
}

/// What a policy has noted or printed, each on a new line.
pub(super) fn notes(notes: &[String], indent: &str) -> String {
    notes.iter().map(|note| format!("\n{indent}note: {}", escape(note))).collect()
}

pub(super) fn facts(context: &Context) -> Result<PolicyFacts, Failure> {
    let facts = written::shape(&object("facts", context.facts.as_deref())?);
    facts.map_err(|why| Failure::Usage(escape(&format!("--facts: {why}"))))
}

/// Builds the policy's input from `--request`, `--at` and `--load`.
pub(super) fn asked(request: Option<&str>, context: &Context) -> Result<PolicyInput, Failure> {
    let wrong = |flag: &str, why: String| Failure::Usage(escape(&format!("--{flag}: {why}")));
    let mut request = object("request", request)?;
    if let (Some(text), Some(fields)) = (context.at.as_deref(), request.as_object_mut()) {
        // Accept a time without seconds, because the policy `hours` writes its windows that way.
        let text = &match text.split_at_checked("2026-12-24T18:00".len()) {
            Some((minute, zone)) if !zone.starts_with(':') => format!("{minute}:00{zone}"),
            _ => text.to_owned(),
        };
        let at = Time::read(text)
            .ok_or_else(|| wrong("at", format!("the time {}", Time::explain(text))))?;
        fields.insert("received_ms".into(), at.0.into());
    }
    written::input(request, &object("load", context.load.as_deref())?)
        .map_err(|(flag, why)| wrong(flag, why))
}

/// Parses the value of `--flag`, which is JSON or the name of a JSON file. The name may start with
/// `@`, as for curl. Without a value, the result is an empty object.
fn object(flag: &str, typed: Option<&str>) -> Result<Value, Failure> {
    let typed = typed.unwrap_or("{}").trim_start_matches('\u{feff}');
    let text = match typed.contains(['{', '[']) && !Path::new(typed).is_file() {
        true => typed.to_owned(),
        false => input::text(Path::new(typed.strip_prefix('@').unwrap_or(typed)))?,
    };
    serde_json::from_str(&text)
        .map_err(|error| Failure::Usage(format!("--{flag}: the value is not valid JSON: {error}")))
}

pub(super) fn sandbox(source: &LocalPolicy) -> Sandbox {
    let cache = Cache::usual_dir().map(|dir| Cache::new(&dir, Cache::MAX_BYTES));
    Sandbox::new(source.large)
        .with_cache(cache)
        .with_large_flags("--large here, and --large-policies on the nodes")
}

pub(super) fn load(source: &LocalPolicy, wasm: &[u8]) -> Result<Policy, Failure> {
    sandbox(source).load(wasm).map_err(|rejection| {
        let why = rejection.to_string();
        if rejection.transient { Failure::Local(why) } else { invalid(why) }
    })
}

fn settings(given: &ArgMatches, policy: &Policy) -> Result<Prepared, Failure> {
    let settings = input::settings(given, policy.about(), Settings::new())?;
    prepare(policy, &settings).map_err(|failure| point_at_mistakes(failure, &settings))
}

/// Checks settings as a node does when they are bound, and converts them for the sandbox.
pub(super) fn prepare(policy: &Policy, settings: &Settings) -> Result<Prepared, Failure> {
    let prepared = Prepared::new(settings).map_err(|problem| invalid(problem.message))?;
    let problems = policy.check(&prepared).map_err(|why| Failure::Policy(why.to_string()))?;
    if problems.is_empty() {
        return Ok(prepared);
    }
    let each: Vec<_> = problems.iter().map(|(key, why)| format!("`{key}`: {why}")).collect();
    let detail = format!("the policy refuses its settings: {}", each.join("; "));
    Err(leasehold_client::api::Error::from(*refused_settings(detail, &problems)).into())
}

fn invalid(detail: String) -> Failure {
    leasehold_client::api::Error::from(Problem::new(422, Code::InvalidPolicy, detail)).into()
}
