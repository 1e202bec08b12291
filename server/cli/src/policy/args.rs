//! The command line of `policy`.

use crate::args::{group, option, positional, reason, switch};
use crate::service;
use clap::{Arg, ArgAction, ArgGroup, Command, value_parser};
use leasehold_wire::{BindingMode, BindingRole, OnFailure};
use std::path::PathBuf;

const AFTER: &str = "\
A policy is a WebAssembly program that allows, denies, adjusts or sheds a request. A binding puts one
version of it, with settings, in front of the resources that match a pattern. check, test and bench
need no server and apply the same limits as one.

Example:
  leasehold policy test mine.wasm --request '{\"resource\":\"payments/1\"}'
  leasehold policy push mine mine.wasm
  leasehold policy bind payments --pattern 'payments/**' --policy mine
  leasehold policy enforce payments

Exit codes: 0 done, whatever the verdict of a test; 1 refused, a case failed, or the policy gave no
answer; 64 wrong use or an invalid policy; 69 no server could serve; 74 the output could not be written.";

const AFTER_BIND: &str = "\
A new binding needs --pattern and --policy, and starts in shadow mode. An existing one keeps all that
you do not name, so a change to an enforced binding applies at once. Its settings are dropped if it
gets another policy.";

const AFTER_TEST: &str = "\
A file of cases is a JSON list. `expect` names the fields of the outcome that must be equal:
  [{\"name\": \"idle\", \"settings\": {}, \"request\": {\"resource\": \"a\"}, \"load\": {}, \"expect\": {\"verdict\": \"allow\"}}]";

/// `NAME` or `NAME@VERSION`.
#[derive(Debug, Clone, Default)]
pub(super) struct Named {
    pub(super) name: String,
    pub(super) version: Option<u64>,
}

fn named(text: &str) -> Result<Named, &'static str> {
    let Some((name, version)) = text.split_once('@') else {
        return Ok(Named { name: text.to_owned(), version: None });
    };
    let version = version.parse().map_err(|_| "the version is a whole number, as in hours@2")?;
    Ok(Named { name: name.to_owned(), version: Some(version) })
}

pub(crate) fn command() -> Command {
    group(super::NAME, "Try, upload and bind the Wasm policies that judge requests")
        .after_help(AFTER)
        .subcommands(local())
        .subcommands(versions())
        .subcommands(bindings())
        .args(service::flags())
}

fn local() -> [Command; 3] {
    let large = switch("large", "Allow the large tier, as `serve --large-policies` does")
        .alias("large-policies");
    let command = |name, about| Command::new(name).about(about).args([file(), set()]).arg(&large);
    let request = option("request", "JSON", "Like {\"resource\":\"a/b\",\"ttl_ms\":10000}");
    let load = option("load", "JSON", "Like {\"queue_depth\":3} [default: idle]");
    let cases = option("cases", "FILE", "Requests with their expected outcomes")
        .value_parser(value_parser!(PathBuf))
        .conflicts_with_all(["set", "load"]);
    let calls = option("calls", "N", "How many calls to time")
        .value_parser(value_parser!(u32).range(1..=10_000_000))
        .default_value("10000");
    [
        command("check", "Check a file as an upload is checked, and list its settings"),
        command("test", "Run a file on one request or on a list of cases")
            .after_help(AFTER_TEST)
            .args([&request, &load, &cases])
            .group(ArgGroup::new("input").args(["request", "cases"]).required(true)),
        command("bench", "Measure the time and the fuel of one call")
            .arg(request.default_value(r#"{"resource":"a/b","ttl_ms":10000}"#).help("The request"))
            .args([load, calls]),
    ]
}

fn versions() -> [Command; 5] {
    let policy = |value, help| positional("policy", value, help).value_parser(named);
    [
        Command::new("push").about("Upload a file as the next version of a policy").args([
            positional("name", "POLICY", "The name of the policy"),
            file(),
            reason(),
        ]),
        Command::new("list").about("List policies and bindings"),
        Command::new("show")
            .about("Show a policy's versions and settings, or a binding's revisions")
            .arg(positional("name", "NAME", "The name of a policy or a binding")),
        Command::new("delete")
            .about("Delete a version that no binding uses")
            .args([policy("POLICY@VERSION", "The version"), reason()]),
        Command::new("backtest")
            .about("Show what a version would have said to recent requests")
            .arg(policy("POLICY[@VERSION]", "The candidate [default version: the newest]"))
            .arg(option(
                "binding",
                "BINDING",
                "In place of this one, with its pattern and settings",
            ))
            .args([pattern(), set(), unset()]),
    ]
}

fn bindings() -> [Command; 5] {
    let revision = |name, help| option(name, "REVISION", help).value_parser(value_parser!(u64));
    let command = |name, about| {
        Command::new(name)
            .about(about)
            .arg(positional("binding", "BINDING", "The name of the binding"))
            .arg(revision("if-revision", "Only if this still is its revision").display_order(50))
            .arg(reason().display_order(50))
    };
    let fields = [
        pattern(),
        option("policy", "POLICY[@VERSION]", "What judges them [default version: the newest]")
            .value_parser(named),
        set(),
        unset(),
        option("mode", "shadow|enforce|off", "Whether verdicts count [new: shadow]")
            .value_parser(value_parser!(BindingMode)),
        option("role", "validation|admission", "Validation runs first [new: validation]")
            .value_parser(value_parser!(BindingRole)),
        option("order", "N", "Within a role, the lowest runs first [new: 0]")
            .value_parser(value_parser!(u32)),
        option("on-failure", "closed|open|shed", "If the policy gives no answer [new: closed]")
            .value_parser(value_parser!(OnFailure)),
        option("on-renew", "true|false", "Judge renewals too [new: false]")
            .value_parser(value_parser!(bool))
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true")
            .hide_possible_values(true),
    ];
    [
        command("bind", "Create or change a binding").after_help(AFTER_BIND).args(fields),
        command("shadow", "Count a binding's verdicts, but let them change no answer"),
        command("enforce", "Let a binding's verdicts decide"),
        command("rollback", "Return a binding to an earlier revision")
            .arg(revision("to", "Which one [default: the one before the current one]")),
        command("unbind", "Delete a binding and its revisions"),
    ]
}

fn file() -> Arg {
    positional("file", "FILE", "The .wasm file").value_parser(value_parser!(PathBuf))
}

fn pattern() -> Arg {
    option("pattern", "PATTERN", "Which resources, like 'payments/**' or '*/nightly'")
}

fn set() -> Arg {
    option("set", "KEY=VALUE", "A setting; a list is a,b or JSON; may be given several times")
        .action(ArgAction::Append)
}

fn unset() -> Arg {
    option("unset", "KEY", "Drop a setting of the binding").action(ArgAction::Append)
}
