//! `policy check`, `policy test --request` and `policy bench`.

use clap::ArgMatches;
use leasehold_cli::output::{self, escape};
use leasehold_cli::policy::{input, render};
use leasehold_cli::{Failure, args};
use leasehold_policy_host::sandbox::{self, Evaluation, Policy, Prepared, Sandbox};
use leasehold_wire::{Code, PolicyInput, Problem, Settings, Shape};
use serde_json::json;
use std::time::Instant;

pub(super) fn check(given: &ArgMatches) -> Result<(), Failure> {
    let wasm = input::file(given, "file")?;
    let policy = load(given, &wasm)?;
    if given.contains_id("set") {
        settings(given, &policy)?;
    }
    let (bytes, tier, sha256) = (wasm.len(), policy.tier().name(), sandbox::sha256(&wasm));
    let checked = json!({"bytes": bytes, "tier": tier, "sha256": sha256, "about": policy.about()});
    output::format(given).show(&checked, |_| {
        let about = render::about(policy.about());
        format!("valid: {bytes} bytes, {tier} tier, sha256 {sha256}\n\n{about}")
    })
}

pub(super) fn test(given: &ArgMatches) -> Result<(), Failure> {
    let Evaluation { outcome, fuel, memory_bytes } = evaluator(given)?()?;
    let tested = json!({"outcome": outcome, "fuel": fuel, "memory_bytes": memory_bytes});
    output::format(given).show(&tested, |_| {
        let mut lines = vec![render::outcome(&outcome)];
        lines.extend(outcome.notes.iter().map(|note| format!("note: {}", escape(note))));
        lines.push(format!("fuel {fuel}, memory {} KiB", memory_bytes / 1024));
        lines.join("\n")
    })
}

pub(super) fn bench(given: &ArgMatches) -> Result<(), Failure> {
    let evaluate = evaluator(given)?;
    // The first call maps the memory, and is not timed.
    let Evaluation { outcome, fuel, .. } = evaluate()?;
    let calls: u32 = given.get_one("calls").copied().unwrap_or(1);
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

/// A function that asks the given policy about the given request.
fn evaluator(given: &ArgMatches) -> Result<impl Fn() -> Result<Evaluation, Failure>, Failure> {
    let asked = PolicyInput::new(object(given, "request")?, object(given, "load")?);
    let policy = load(given, &input::file(given, "file")?)?;
    let settings = settings(given, &policy)?;
    Ok(move || policy.evaluate(&asked, &settings).map_err(|why| Failure::Policy(why.to_string())))
}

fn object<'a, T: Shape<'a>>(given: &'a ArgMatches, flag: &str) -> Result<T, Failure> {
    leasehold_wire::parse(args::text(given, flag).unwrap_or("{}").as_bytes()).map_err(|wrong| {
        let allowed = wrong.allowed.as_ref().map(|allowed| format!("; allowed: {allowed}"));
        Failure::Usage(escape(&format!("--{flag}: {wrong}{}", allowed.unwrap_or_default())))
    })
}

pub(super) fn load(given: &ArgMatches, wasm: &[u8]) -> Result<Policy, Failure> {
    Sandbox::new(given.get_flag("large")).load(wasm).map_err(|rejection| {
        let why = rejection.to_string().replace(
            "needs --large-policies",
            "needs --large here, and --large-policies on the nodes",
        );
        if rejection.transient { Failure::Local(why) } else { invalid(why) }
    })
}

fn settings(given: &ArgMatches, policy: &Policy) -> Result<Prepared, Failure> {
    prepare(policy, &input::settings(given, policy.about(), Settings::new())?)
}

/// Refuses the settings that a binding could not have.
pub(super) fn prepare(policy: &Policy, settings: &Settings) -> Result<Prepared, Failure> {
    let prepared = Prepared::new(settings).map_err(|problem| invalid(problem.message))?;
    let problems = policy.check(&prepared).map_err(|why| Failure::Policy(why.to_string()))?;
    if problems.is_empty() {
        return Ok(prepared);
    }
    let each: Vec<_> = problems.iter().map(|(key, why)| format!("`{key}`: {why}")).collect();
    Err(invalid(format!("the policy refuses its settings: {}", each.join("; "))))
}

fn invalid(detail: String) -> Failure {
    leasehold_client::Error::from(Problem::new(422, Code::InvalidPolicy, detail)).into()
}
