//! The subcommands and flags of `leasehold policy`. The doc comments on the argument types are the
//! texts of `--help`, and `AFTER` below explains the terms.
//!
//! [`Local`] has the subcommands that need no server, which the crate `leasehold_local` runs.
//! `Remote` has those that call the service.

use crate::args::Reason;
use crate::service;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{ArgGroup, Command, Subcommand as _};
use leasehold_builtin_policies::LANGUAGES;
use leasehold_wire::api::{BindingMode, BindingRole, CountBy, OnFailure, Verdict};
use std::path::PathBuf;

const AFTER: &str = "\
A policy is a WebAssembly program that allows, denies, adjusts or sheds a lock request. A binding
applies one version of a policy, with settings, to the resources that match a pattern. The commands
new, check, test and bench need no server.

Eight policies are built in: allow-list, cel, client-quota, hours, load-shedding, priority-class,
required-metadata and ttl-limits. `policy show NAME` lists their settings. The policy cel evaluates
the expressions that you pass with --rule, --not-before and --max-ttl.

Examples:
  leasehold policy bind ticket --pattern 'prod/**' --rule 'has(metadata.ticket)'
  leasehold policy bind short --pattern 'payments/**' \\
    --policy ttl-limits --set max_ttl_ms=30s
  leasehold policy show short
  leasehold policy enforce short

Exit codes:
  0   success, even if a tested request is denied
  1   the server refused, a test case failed, or the policy failed
  64  invalid arguments or an invalid policy
  69  no server is available
  74  the output could not be written";

const AFTER_BIND: &str = "\
A new binding needs --pattern and --policy. With --rule, --not-before or --max-ttl, the policy
defaults to cel. It starts in shadow mode, in which verdicts are recorded but not enforced.

An existing binding keeps every value that you omit, including its mode, so a change to an enforced
binding applies immediately. --rule replaces all its rules and messages. Switching to a different
policy clears its settings.

Example:
  leasehold policy bind ticket --pattern 'prod/**' \\
    --rule 'has(metadata.ticket)' --message 'Name a ticket'";

const AFTER_TEST: &str = "\
The file for --cases is a JSON list. Only the outcome fields listed in `expect` are compared:
  [{\"name\": \"idle\", \"settings\": {}, \"request\": {\"resource\": \"a\"},
   \"load\": {}, \"expect\": {\"verdict\": \"allow\"}}]

FILE can also be the .toml file of `policy apply`. Then a request passes all its bindings, as on a
node. A case has no settings, and can expect the `binding` that refuses it:
  leasehold policy test policies.toml --cases cases.json --module tickets=policy.wasm";

const AFTER_APPLY: &str = "\
The file has one table per binding or domain. Omitted fields get their defaults; the default mode is
shadow. A binding that is enforced now must state its mode, or the file is refused. Domains that the
file does not name are never changed:
  [domains.payments]
  queue_max = 500
  hold_target_ms = \"2500ms\"

  [bindings.short]
  pattern = \"payments/**\"
  policy = \"ttl-limits\"
  mode = \"enforce\"
  settings = { max_ttl_ms = \"30s\" }

  [bindings.ticket]
  pattern = \"prod/**\"
  rules = [{ rule = 'has(metadata.ticket)', message = 'Name a ticket' }]

Exit codes: 0 success, 1 request refused, 2 --check found a difference, 64 usage error or invalid
file, 69 service unavailable.";

/// A reference to a policy, written as `NAME` or `NAME@VERSION`.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Named {
    /// The name of the policy.
    pub name: String,
    /// The number of the version, or `None` for the newest.
    pub version: Option<u64>,
}

/// Reads `NAME` or `NAME@VERSION`.
pub fn named(text: &str) -> Result<Named, &'static str> {
    let Some((name, version)) = text.split_once('@') else {
        return Ok(Named { name: text.to_owned(), version: None });
    };
    let version = version
        .parse()
        .map_err(|_| "the policy version after `@` must be a whole number, as in hours@2")?;
    Ok(Named { name: name.to_owned(), version: Some(version) })
}

pub(crate) fn command() -> Command {
    let command = Local::augment_subcommands(Command::new(super::NAME));
    Remote::augment_subcommands(command)
        .about("Test, upload and bind policies that allow or deny requests")
        .after_help(AFTER)
        .subcommand_required(true)
        .arg_required_else_help(true)
        .args(service::flags())
}

/// The commands that need no server.
#[derive(Debug, clap::Subcommand)]
pub enum Local {
    /// Create a project for a custom policy
    New {
        /// A new or empty directory; the policy is named after it
        dir: PathBuf,
        /// The language to write the policy in
        #[arg(long, value_name = "LANGUAGE", value_parser = LANGUAGES, default_value = "rust")]
        language: String,
    },
    /// Validate a policy as the server would, and list its settings
    Check(LocalPolicy),
    /// Run a policy, or a file of bindings, on one request or on a file of test cases
    Test(Test),
    /// Measure the time and the fuel (Wasm instructions) of one evaluation
    Bench(Bench),
}

/// The commands that call the service.
#[derive(Debug, clap::Subcommand)]
pub(super) enum Remote {
    Push(Push),
    Pull(Pull),
    /// List the policies, and the bindings in the order in which they run
    List,
    /// Show a policy's versions and settings, or a binding's revisions and denied requests
    Show {
        /// The name of a policy or a binding
        name: String,
    },
    Case(Case),
    Delete(Delete),
    Backtest(Backtest),
    Bind(Bind),
    /// Put a binding in shadow mode: its verdicts are recorded but not enforced
    Shadow(Target),
    /// Enforce a binding's verdicts
    Enforce(Target),
    Rollback(Rollback),
    /// Delete a binding and its revisions
    Unbind(Target),
    Apply(Apply),
    /// Print the bindings and the settings of domains, as a TOML file for `policy apply`
    Export,
}

/// The settings of a policy, and its rules if it is `cel`.
#[derive(Debug, clap::Args)]
pub(super) struct SettingFlags {
    /// A setting of the policy; write a list as a,b or as JSON; can be repeated
    #[arg(long, value_name = "KEY=VALUE")]
    pub(super) set: Vec<String>,
    /// A CEL expression that must be true for a request to be allowed; can be repeated
    #[arg(long, value_name = "EXPR")]
    pub(super) rule: Vec<String>,
    /// The error message for a request that the preceding --rule denies
    #[arg(long, value_name = "TEXT")]
    pub(super) message: Vec<String>,
    /// A CEL expression that computes that message, such as '"No ticket for " + resource'
    #[arg(long, value_name = "EXPR")]
    pub(super) message_expression: Vec<String>,
    /// A CEL expression for the earliest time of a grant, such as 'previous.ended + duration("10s")'
    #[arg(long, value_name = "EXPR")]
    pub(super) not_before: Option<String>,
    /// A CEL expression for the maximum TTL, such as 'duration("30s")'
    #[arg(long, value_name = "EXPR")]
    pub(super) max_ttl: Option<String>,
}

/// A policy to run without a server.
#[derive(Debug, clap::Args)]
pub struct LocalPolicy {
    /// The .wasm file, or the name of a built-in policy
    pub file: PathBuf,
    #[command(flatten)]
    pub(super) settings: SettingFlags,
    /// Use the higher limits for large policies, as `serve --large-policies` does
    #[arg(long)]
    pub large: bool,
}

/// What a policy sees besides the request.
#[derive(Debug, clap::Args)]
pub struct Context {
    /// The server load to simulate, as JSON like {"queue_depth":3} or a file [default: idle]
    #[arg(long, value_name = "JSON")]
    pub load: Option<String>,
    /// Further facts about the request, as JSON like `{"holding":["a/b"],"waited_ms":500}` or a
    /// file
    #[arg(long, value_name = "JSON")]
    pub facts: Option<String>,
    /// The time of the request, with its date and offset, such as 2026-12-24T18:00:00+01:00 [default: now]
    #[arg(long, value_name = "TIME")]
    pub at: Option<String>,
}

/// The arguments of `policy test`.
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_TEST, group(ArgGroup::new("input").required(true)))]
pub struct Test {
    /// The policy to run.
    #[command(flatten)]
    pub policy: LocalPolicy,
    /// The request, as JSON like {"resource":"a/b","ttl_ms":10000}, a file, or - for standard
    /// input
    #[arg(long, value_name = "JSON", group = "input")]
    pub request: Option<String>,
    /// What the policy sees besides the request.
    #[command(flatten)]
    pub context: Context,
    /// A JSON file of requests and their expected outcomes
    #[arg(long, value_name = "FILE", group = "input")]
    #[arg(conflicts_with_all = ["set", "rule", "message", "message_expression", "not_before", "max_ttl", "load", "facts", "at"])]
    pub cases: Option<PathBuf>,
    /// The .wasm file of a policy that the .toml file names; can be repeated
    #[arg(long, value_name = "POLICY[@VERSION]=FILE")]
    pub module: Vec<String>,
    /// Test the shadow bindings of a .toml file as if they were enforced
    #[arg(long)]
    pub enforce: bool,
}

/// The arguments of `policy bench`.
#[derive(Debug, clap::Args)]
pub struct Bench {
    /// The policy to run.
    #[command(flatten)]
    pub policy: LocalPolicy,
    /// The request to evaluate
    #[arg(long, value_name = "JSON", default_value = r#"{"resource":"a/b","ttl_ms":10000}"#)]
    pub request: String,
    /// What the policy sees besides the request.
    #[command(flatten)]
    pub context: Context,
    /// The number of evaluations to time
    #[arg(long, value_name = "N", default_value = "10000")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=10_000_000))]
    pub calls: u32,
}

/// Upload a file as the next version of a policy
#[derive(Debug, clap::Args)]
pub(super) struct Push {
    /// The name of the policy
    #[arg(value_name = "POLICY")]
    pub(super) name: String,
    /// The .wasm file [default: this binary's built-in policy of that name]
    pub(super) file: Option<PathBuf>,
    #[command(flatten)]
    pub(super) reason: Reason,
}

/// Download a version of a policy
#[derive(Debug, clap::Args)]
pub(super) struct Pull {
    /// The policy to download [default version: the newest]
    #[arg(value_name = "POLICY[@VERSION]", value_parser = named)]
    pub(super) policy: Named,
    /// The .wasm file to create
    pub(super) file: PathBuf,
}

/// Print a recent denial as a file of test cases for `policy test --cases`
#[derive(Debug, clap::Args)]
pub(super) struct Case {
    /// The name of the binding
    pub(super) binding: String,
    /// The id of the denial, which `policy show BINDING` lists [default: the newest]
    pub(super) id: Option<String>,
    /// The verdict that the request should get
    #[arg(long, value_name = "allow|adjust|deny|shed", default_value = "allow")]
    pub(super) expect: Verdict,
    /// Leave out the binding's current settings, for a test of a .toml file of bindings
    #[arg(long)]
    pub(super) no_settings: bool,
}

/// Delete a policy version that no binding uses
#[derive(Debug, clap::Args)]
pub(super) struct Delete {
    /// The version to delete
    #[arg(value_name = "POLICY@VERSION", value_parser = named)]
    pub(super) policy: Named,
    #[command(flatten)]
    pub(super) reason: Reason,
}

/// Replay recent requests against a policy, and show which verdicts would change
#[derive(Debug, clap::Args)]
pub(super) struct Backtest {
    /// The policy to test [default version: the newest]
    #[arg(value_name = "POLICY[@VERSION]", value_parser = named)]
    pub(super) policy: Named,
    /// Test in place of this binding's policy, with its pattern and settings
    #[arg(long, value_name = "BINDING")]
    pub(super) binding: Option<String>,
    /// The resources to match, such as 'payments/**' or '*/nightly'
    #[arg(long, value_name = "PATTERN")]
    pub(super) pattern: Option<String>,
    #[command(flatten)]
    pub(super) settings: SettingFlags,
    /// Remove a setting from the binding; can be repeated
    #[arg(long, value_name = "KEY")]
    pub(super) unset: Vec<String>,
    /// Evaluate renewals too [default: as the binding does]
    #[arg(long, value_name = "true|false", hide_possible_values = true)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(super) on_renew: Option<bool>,
}

/// The binding that a command changes.
#[derive(Debug, clap::Args)]
pub(super) struct Target {
    /// The name of the binding
    pub(super) binding: String,
    /// Fail unless the binding is still at this revision
    #[arg(long, value_name = "REVISION")]
    pub(super) if_revision: Option<u64>,
    #[command(flatten)]
    pub(super) reason: Reason,
}

/// Create or change a binding, which applies a policy to matching resources
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_BIND)]
pub(super) struct Bind {
    /// The resources to match, such as 'payments/**' or '*/nightly'
    #[arg(long, value_name = "PATTERN")]
    pub(super) pattern: Option<String>,
    /// Resources to exclude; can be repeated; '' clears the list
    #[arg(long, value_name = "PATTERN")]
    pub(super) except: Option<Vec<String>>,
    /// The policy that evaluates the requests [default version: the newest]
    #[arg(long, value_name = "POLICY[@VERSION]", value_parser = named)]
    pub(super) policy: Option<Named>,
    #[command(flatten)]
    pub(super) settings: SettingFlags,
    /// Remove a setting from the binding; can be repeated
    #[arg(long, value_name = "KEY")]
    pub(super) unset: Vec<String>,
    /// Whether verdicts are only recorded, enforced, or not computed [initially: shadow]
    #[arg(long, value_name = "shadow|enforce|off")]
    pub(super) mode: Option<BindingMode>,
    /// The phase in which the policy runs; validation comes first [initially: validation]
    #[arg(long, value_name = "validation|admission")]
    pub(super) role: Option<BindingRole>,
    /// The position among bindings with the same --role; the lowest runs first [initially: 0]
    #[arg(long, value_name = "N")]
    pub(super) order: Option<u32>,
    /// The action if the policy fails: refuse the request, allow it, or tell the client to retry
    /// later [initially: closed]
    #[arg(long, value_name = "closed|open|shed")]
    pub(super) on_failure: Option<OnFailure>,
    /// The locks that count toward a quota. `service` counts all locks of the client. The other
    /// values count locks that match the pattern: per client, per principal, per domain or in total
    /// [initially: service]
    #[arg(long, value_name = "WHAT", value_parser = count_by_parser())]
    pub(super) count_by: Option<CountBy>,
    /// Evaluate renewals too [initially: false]
    #[arg(long, value_name = "true|false", hide_possible_values = true)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(super) on_renew: Option<bool>,
    /// Evaluate a waiter again when its turn comes. `false` saves a commit at each hand-over, and suits
    /// a policy that reads only the request [initially: true]
    #[arg(long, value_name = "true|false", hide_possible_values = true)]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub(super) on_turn: Option<bool>,
    #[command(flatten)]
    pub(super) target: Target,
}

fn count_by_parser() -> impl TypedValueParser<Value = CountBy> {
    PossibleValuesParser::new(CountBy::WORDS).try_map(|word| word.parse::<CountBy>())
}

/// Roll a binding back to an earlier revision
#[derive(Debug, clap::Args)]
pub(super) struct Rollback {
    /// The revision to restore [default: the previous one]
    #[arg(long, value_name = "REVISION")]
    pub(super) to: Option<u64>,
    #[command(flatten)]
    pub(super) target: Target,
}

/// Make bindings and the settings of domains match a TOML file
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER_APPLY)]
pub(super) struct Apply {
    /// The TOML file, or - for standard input
    pub(super) file: PathBuf,
    /// Show the changes and the recorded requests that they would refuse, and change nothing
    #[arg(long)]
    pub(super) dry_run: bool,
    /// Show the changes, change nothing, and exit with 2 if there are any; a viewer may run this
    #[arg(long)]
    pub(super) check: bool,
    /// Also delete bindings that are not in the file, if you may change them
    #[arg(long)]
    pub(super) prune: bool,
    #[command(flatten)]
    pub(super) reason: Reason,
}
