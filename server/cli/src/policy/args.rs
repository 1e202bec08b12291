//! The command line of `policy`.

use crate::args::{group, option, positional, reason, switch};
use crate::service;
use clap::builder::{PossibleValuesParser, TypedValueParser as _};
use clap::{Arg, ArgAction, ArgGroup, Command, value_parser};
use leasehold_wire::{BindingMode, BindingRole, CountBy, OnFailure};
use std::path::PathBuf;

const AFTER: &str = "\
A policy is a WebAssembly program that allows, denies, adjusts or sheds a request. A binding puts one
version of it, with settings, in front of the resources that match a pattern. new, check, test and
bench need no server.

Eight ready policies need no upload: allow-list, cel, client-quota, hours, load-shedding,
priority-class, required-metadata and ttl-limits. `policy show NAME` lists their settings. cel runs
the rules that you give with --rule.

Examples:
  leasehold policy bind ticket --pattern 'prod/**' --rule 'has(metadata.ticket)'
  leasehold policy bind short --pattern 'payments/**' --policy ttl-limits --set max_ttl_ms=30s
  leasehold policy show short
  leasehold policy enforce short

Exit codes: 0 done, whatever the verdict of a test; 1 refused, a case failed, or the policy gave no
answer; 64 wrong use or an invalid policy; 69 no server could serve; 74 the output could not be written.";

const AFTER_BIND: &str = "\
A new binding needs --pattern and --policy, and starts in shadow mode. With --rule or --max-ttl, its
policy is cel. An existing one keeps all that you do not name, so a change to an enforced binding
applies at once. --rule replaces all its rules and messages. Its settings are dropped if it gets
another policy.

Example:
  leasehold policy bind ticket --pattern 'prod/**' --rule 'has(metadata.ticket)' --message 'Name a ticket'";

const AFTER_TEST: &str = "\
A file of cases is a JSON list. `expect` names the fields of the outcome that must be equal:
  [{\"name\": \"idle\", \"settings\": {}, \"request\": {\"resource\": \"a\"}, \"load\": {}, \"expect\": {\"verdict\": \"allow\"}}]";

const AFTER_APPLY: &str = "\
The file has a table for each binding. What a table leaves out gets its default, so its mode is shadow:
  [bindings.short]
  pattern = \"payments/**\"
  policy = \"ttl-limits\"
  mode = \"enforce\"
  settings = { max_ttl_ms = \"30s\" }

  [bindings.ticket]
  pattern = \"prod/**\"
  rules = [{ rule = 'has(metadata.ticket)', message = 'Name a ticket' }]";

/// `NAME` or `NAME@VERSION`.
#[derive(Debug, Clone, Default)]
pub(super) struct Named {
    pub(super) name: String,
    pub(super) version: Option<u64>,
}

pub(super) fn named(text: &str) -> Result<Named, &'static str> {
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
        .subcommands(files())
        .args(service::flags())
}

fn local() -> [Command; 4] {
    let large = switch("large", "Allow the large tier, as `serve --large-policies` does")
        .alias("large-policies");
    let command = |name, about| {
        Command::new(name).about(about).args([file(), set()]).args(rules()).arg(&large)
    };
    let request = option(
        "request",
        "JSON",
        "Like {\"resource\":\"a/b\",\"ttl_ms\":10000}, or a file with that, or - for standard input",
    );
    let at = option(
        "at",
        "TIME",
        "When the request comes, like 2026-12-24T18:00:00+01:00 [default: now]",
    );
    let language = option("language", "LANGUAGE", "What it is written in")
        .value_parser(leasehold_ready_policies::LANGUAGES)
        .default_value("rust");
    let load =
        option("load", "JSON", "Like {\"queue_depth\":3}, or a file with that [default: idle]");
    let facts = option(
        "facts",
        "JSON",
        "Like {\"holding\":[\"a/b\"],\"waited_ms\":500}, or a file with that [default: none]",
    );
    let cases = option("cases", "FILE", "Requests with their expected outcomes")
        .value_parser(value_parser!(PathBuf))
        .conflicts_with_all(["set", "rule", "message", "max-ttl", "load", "facts", "at"]);
    let calls = option("calls", "N", "How many calls to time")
        .value_parser(value_parser!(u32).range(1..=10_000_000))
        .default_value("10000");
    [
        Command::new("new").about("Write a project for a policy of your own").args([
            positional("dir", "DIR", "A new or empty folder, whose name the policy gets")
                .value_parser(value_parser!(PathBuf)),
            language,
        ]),
        command("check", "Check a file as an upload is checked, and list its settings"),
        command("test", "Run a file on one request or on a list of cases")
            .after_help(AFTER_TEST)
            .args([&request, &load, &facts, &at, &cases])
            .group(ArgGroup::new("input").args(["request", "cases"]).required(true)),
        command("bench", "Measure the time and the fuel of one call")
            .arg(request.default_value(r#"{"resource":"a/b","ttl_ms":10000}"#).help("The request"))
            .args([load, facts, at, calls]),
    ]
}

fn versions() -> [Command; 6] {
    let policy = |value, help| positional("policy", value, help).value_parser(named);
    [
        Command::new("push").about("Upload a file as the next version of a policy").args([
            positional("name", "POLICY", "The name of the policy"),
            file().required(false).help("The .wasm file [default: the ready policy of that name in this binary]"),
            reason(),
        ]),
        Command::new("pull").about("Download a version").args([
            policy("POLICY[@VERSION]", "Which one [default version: the newest]"),
            file().help("The new .wasm file"),
        ]),
        Command::new("list").about("List policies, ready policies and bindings"),
        Command::new("show")
            .about("Show a policy's versions and settings, or a binding's revisions and whom it refuses")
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
            .args([pattern(), set(), unset()]).args(rules()),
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
        option("except", "PATTERN", "Resources that it leaves out; may be given several times; '' for none").action(ArgAction::Append),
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
        option("count-by", "WHAT", "Which locks a quota counts: the client's in the whole service, or within the pattern those of the client, the principal, the domain or all [new: service]")
            .value_parser(PossibleValuesParser::new(CountBy::WORDS).try_map(|word| word.parse::<CountBy>())),
        option("on-renew", "true|false", "Judge renewals too [new: false]")
            .value_parser(value_parser!(bool))
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true")
            .hide_possible_values(true),
    ];
    [
        command("bind", "Create or change a binding")
            .after_help(AFTER_BIND)
            .args(rules())
            .args(fields),
        command("shadow", "Count a binding's verdicts, but let them change no answer"),
        command("enforce", "Let a binding's verdicts decide"),
        command("rollback", "Return a binding to an earlier revision")
            .arg(revision("to", "Which one [default: the one before the current one]")),
        command("unbind", "Delete a binding and its revisions"),
    ]
}

fn files() -> [Command; 2] {
    let apply = Command::new("apply")
        .about("Make the bindings equal to a TOML file")
        .after_help(AFTER_APPLY)
        .args([
            file().help("The file, or - for standard input"),
            switch("dry-run", "Only show the difference"),
            switch("prune", "Also delete the bindings that the file lacks and that you may change"),
            reason(),
        ]);
    [
        apply,
        Command::new("export")
            .about("Print the bindings that you may change, as the file for apply"),
    ]
}

fn file() -> Arg {
    positional("file", "FILE", "The .wasm file, or the name of a ready policy")
        .value_parser(value_parser!(PathBuf))
}

fn pattern() -> Arg {
    option("pattern", "PATTERN", "Which resources, like 'payments/**' or '*/nightly'")
}

fn rules() -> [Arg; 3] {
    [
        option("rule", "EXPR", "For the policy cel: what must be true; may be given several times")
            .action(ArgAction::Append),
        option("message", "TEXT", "What a client is told if the --rule before this denies it")
            .action(ArgAction::Append),
        option("max-ttl", "EXPR", "For the policy cel: the longest TTL, like 'duration(\"30s\")'"),
    ]
}

fn set() -> Arg {
    option("set", "KEY=VALUE", "A setting; a list is a,b or JSON; may be given several times")
        .action(ArgAction::Append)
}

fn unset() -> Arg {
    option("unset", "KEY", "Drop a setting of the binding").action(ArgAction::Append)
}
