//! `policy test FILE.toml`: evaluates requests against all bindings of a file as a node would, but
//! without a server.
//!
//! A *binding* applies a policy to the resources that match a pattern, and the file is the one that
//! `policy apply` takes. It only names the policies, so the code of each comes from `--module`, or
//! is built in. Policies and bindings are loaded into an `Offline`, a catalogue that lives only in
//! this process.
//!
//! A binding in *shadow mode* has no effect on the verdict, unless `--enforce` is given.

use super::local;
use clap::ArgMatches;
use leasehold_cli::Failure;
use leasehold_cli::escape::escape;
use leasehold_cli::output;
use leasehold_cli::policy::file::{self, Declared};
use leasehold_cli::policy::{Named, Test, input, named, render};
use leasehold_policy_host::{Judged, Offline, Question};
use leasehold_wire::api::{BindingMode, PolicyFacts, PolicyInput};
use serde_json::json;
use std::path::Path;

pub(super) fn is_file_of_bindings(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension.eq_ignore_ascii_case("toml"))
}

/// Reads the file, compiles its policies, and checks each binding and adds it to the catalogue. A
/// `Declared` is one binding as the file states it.
pub(super) fn load(flags: &Test) -> Result<Offline, Failure> {
    if input::has_settings(&flags.policy) {
        return Err(input::wrong(&flags.policy.file, "write settings and rules into this file"));
    }
    let all = file::read(&flags.policy.file, "")?.bindings;
    let modules: Vec<_> =
        flags.module.iter().map(|typed| Module::read(typed, &all)).collect::<Result<_, _>>()?;
    let offline = Offline::new(local::sandbox(&flags.policy));
    let offline = offline.map_err(|error| Failure::Local(error.to_string()))?;
    for declared in &all {
        let name = &declared.policy.name;
        if let Some(number) = declared.policy.version
            && declared.sha256.is_none()
        {
            leasehold_cli::notice::warning(&format!(
                "binding `{}`: `{name}@{number}` may be other code than this test runs, because each cluster \
                 numbers its own versions: write `{name}`, and pin the code with `sha256`",
                declared.name
            ));
        }
        let file = file_of(declared, &modules)?;
        let version = offline.upload(name, &file);
        let version = version.map_err(|no| declared.wrong(&no.detail))?;
        let mut binding = declared.bound_to(&version).map_err(|why| declared.wrong(&why))?;
        if flags.enforce && binding.mode == Some(BindingMode::Shadow) {
            binding.mode = Some(BindingMode::Enforce);
        }
        let bound = offline.bind(&declared.name, binding);
        bound.map_err(|no| declared.refused(&no.detail, &no.problems))?;
    }
    Ok(offline)
}

/// One `--module POLICY[@VERSION]=FILE`, which supplies the Wasm file of a policy.
struct Module<'a> {
    policy: Named,
    path: &'a Path,
}

impl<'a> Module<'a> {
    fn read(typed: &'a str, all: &[Declared]) -> Result<Self, Failure> {
        let wrong = |why: &str| Failure::Usage(escape(&format!("--module {typed}: {why}")));
        let (policy, path) = typed.split_once('=').ok_or_else(|| wrong("write POLICY=FILE"))?;
        let module = Self { policy: named(policy).map_err(wrong)?, path: Path::new(path) };
        // Refuse a module that no binding uses. With a misspelt name, the test would otherwise
        // silently run the built-in policy that the module was meant to replace.
        if !all.iter().any(|declared| module.fits(declared)) {
            return Err(wrong("no binding of the file has this policy"));
        }
        Ok(module)
    }

    fn fits(&self, Declared { policy, .. }: &Declared) -> bool {
        let has_version = self.policy.version.is_none() || self.policy.version == policy.version;
        self.policy.name == policy.name && has_version
    }
}

/// The Wasm code for a binding. A module that names the policy's version is preferred to one that
/// names only the policy, and either to the built-in policy.
fn file_of(declared: &Declared, modules: &[Module<'_>]) -> Result<Vec<u8>, Failure> {
    let fitting = modules.iter().filter(|module| module.fits(declared));
    if let Some(module) = fitting.max_by_key(|module| module.policy.version) {
        return input::wasm(module.path);
    }
    let name = &declared.policy.name;
    leasehold_builtin_policies::wasm(name).map(Vec::from).ok_or_else(|| {
        declared
            .wrong(&format!("`{name}` is not built in: give its file with --module {name}=FILE"))
    })
}

/// Evaluates one request against all bindings that match it.
pub(super) fn judge(offline: &Offline, input: PolicyInput, facts: PolicyFacts) -> Judged {
    offline.judge(Question { input, facts, ..Question::default() })
}

/// Names the matching bindings that had no effect because they are in shadow mode. An author who
/// expected another verdict may have overlooked that.
pub(super) fn shadow_hint(Judged { in_shadow, .. }: &Judged) -> Option<String> {
    let names = in_shadow.join(", ");
    let hint = format!("in shadow mode, and so without effect: {names}. Test them with --enforce");
    (!in_shadow.is_empty()).then_some(hint)
}

/// Runs `policy test FILE.toml --request`, and prints the outcome.
pub(super) fn test(flags: &Test, given: &ArgMatches) -> Result<(), Failure> {
    let asked = local::asked(flags.request.as_deref(), &flags.context)?;
    let facts = local::facts(&flags.context)?;
    let judged = judge(&load(flags)?, asked, facts);
    let by = judged.binding.as_ref().map(|name| format!("binding {name}: ")).unwrap_or_default();
    let outcome = judged.outcome.as_ref().map_err(|why| Failure::Policy(format!("{by}{why}")))?;
    let tested =
        json!({"outcome": outcome, "binding": judged.binding, "in_shadow": judged.in_shadow});
    output::format(given).show(&tested, |_| {
        let hint = shadow_hint(&judged).map(|hint| format!("\n{hint}")).unwrap_or_default();
        format!("{by}{}{}{hint}", render::outcome(outcome), local::notes(&outcome.notes, ""))
    })
}
