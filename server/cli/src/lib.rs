//! The commands of the binary that are clients of the service.
//!
//! | file | does |
//! | --- | --- |
//! | [`exec`] | runs a command while holding a lock |
//! | [`fence_proxy`] | stands before an HTTP storage |
//! | `acquire`, `renew`, `release`, `force_release` | one grant |
//! | `lock`, `locks`, `why`, `grants`, `watch`, `clients` | what there is, was and happens |
//! | `leases`, `domains`, `cluster` | their own small sets of commands |
//! | `stats`, `attention`, `config`, `audit` | the service about itself |
//! | `backup`, `restore`, `recover`, [`data`] | the data itself: kept elsewhere, brought back |
//! | `fence` | what refuses stale tokens in a store: install, test |
//! | `completions` | for shells |
//! | `args`, `service`, `duration`, [`data_dir`] | what several commands take |
//! | [`descriptors`] | what whoever serves connections needs of the system |
//! | [`log`] | lines that never wait for their reader |
//! | `output`, `table`, `when`, `holder` | answers, for people and for programs |
//! | `notice`, `waiting` | warnings on standard error, and what a command waits for |
//! | `nesting` | the locks of the `exec` commands around this process |
//! | [`init`] | the duties of process 1 in a container |
//! | `failure`, [`exit`] | what goes wrong, and the exit codes |
//!
//! What must stay true: standard output holds the answer and nothing else, standard error
//! everything else; an error starts with the `code` of the service; a code has one exit code.

pub mod args;
mod completions;
pub mod data_dir;
pub mod descriptors;
pub mod duration;
pub mod exec;
pub mod exit;
mod failure;
mod fence;
pub mod fence_proxy;
pub mod highest_token;
mod holder;
pub mod init;
pub mod log;
mod nesting;
mod notice;
pub mod output;
mod pages;
pub mod service;
pub mod settings;
mod table;
mod verbs;
mod waiting;
mod when;

use clap::{ArgMatches, Command};
pub use failure::Failure;
use output::Output;
use service::Service;
use std::process::{ExitCode, Termination};
use verbs::VERBS;

/// The client commands, in the order of the help.
pub fn commands(data: [Command; 3]) -> impl Iterator<Item = Command> {
    let verbs = VERBS.iter().map(|verb| {
        let command = (verb.command)().args(service::flags());
        let after = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        command.after_help(format!("{after}\n\n{}", exit::HELP))
    });
    let others = [fence::command(), fence_proxy::command(), completions::command()];
    exec::commands().into_iter().chain(verbs).chain(data).chain(others)
}

/// Runs the client command `name`. `whole` is the program's command line, for completions.
#[must_use]
pub fn main(name: &str, given: &ArgMatches, whole: Command) -> ExitCode {
    if exec::is_part(name) {
        notice::set_output(output::format(given));
        return exec::main(name, given);
    }
    if name == fence::NAME {
        return execute(given, |given| block_on(fence::run(given))?);
    }
    execute(given, |given| match VERBS.iter().find(|verb| (verb.command)().get_name() == name) {
        Some(verb) => call(name, given, async |given, service| (verb.run)(given, service).await),
        None => completions::run(given, &whole),
    })
}

/// Runs a command that starts no child process, and reports its failure.
pub fn execute<T: Termination>(
    given: &ArgMatches,
    run: impl FnOnce(&ArgMatches) -> Result<T, Failure>,
) -> ExitCode {
    init::reap_orphans();
    notice::set_output(output::format(innermost(given)));
    run(given).map_or_else(|failure| fail(&failure, given), T::report)
}

/// Runs a future on a new single-threaded runtime.
pub fn block_on<T>(work: impl Future<Output = T>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::Local(error.to_string()))?;
    let done = runtime.block_on(work);
    // A name lookup that hangs must not delay the exit.
    runtime.shutdown_background();
    Ok(done)
}

/// Runs a command with a client of the service.
pub fn call(
    name: &str,
    given: &ArgMatches,
    run: impl AsyncFnOnce(&ArgMatches, &Service) -> Result<(), Failure>,
) -> Result<(), Failure> {
    block_on(async {
        let innermost = innermost(given);
        let client_id = args::text(innermost, "client-id").map(str::to_owned);
        let mut service = Service::new(innermost, client_id, service::ATTEMPT_MAX)?;
        if only_reads(name, given) {
            service.client = service.client.failing_fast(service::FAIL_FAST);
        }
        let client = &service.client;
        // `acquire` has a line of its own, which names the holder.
        let line = async {
            (name != "acquire" && !client.was_served()).then(|| waiting::for_service(client))
        };
        tokio::select! {
            biased;
            never = init::exit_on_signal() => never,
            done = waiting::announce(run(given, &service), line) => done,
        }
    })?
}

/// `watch` and `backup` are not among these: they run unattended and should outlast a restart.
fn only_reads(name: &str, given: &ArgMatches) -> bool {
    const READS: [&str; 9] =
        ["lock", "locks", "why", "grants", "clients", "stats", "attention", "config", "audit"];
    READS.contains(&name)
        || matches!(given.subcommand_name(), Some("list" | "show" | "get" | "status"))
}

/// Flags of the service may stand behind a command of a command.
fn innermost(given: &ArgMatches) -> &ArgMatches {
    given.subcommand().map_or(given, |(_, inner)| innermost(inner))
}

/// Prints a failure and returns its exit code.
fn fail(failure: &Failure, given: &ArgMatches) -> ExitCode {
    print_failure(failure, output::format(innermost(given)));
    ExitCode::from(failure.exit_code())
}

fn print_failure(failure: &Failure, output: Output) {
    match output {
        Output::Human => complain(&format!("{}: {}", failure.code(), failure.detail())),
        Output::Json => log::STDERR.message(failure.json()),
    }
}

/// A line on standard error. If nobody can read it, nobody can be told.
pub fn complain(line: &str) {
    log::STDERR.message(format_args!("leasehold: {line}"));
}
