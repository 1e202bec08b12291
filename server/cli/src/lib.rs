//! The commands of the `leasehold` binary that do not need the server's code. Most of them are
//! clients of the HTTP API. This file assembles the commands, dispatches to them, and prints their
//! failures.
//!
//! | file | does |
//! | --- | --- |
//! | `verbs` | the commands that call the HTTP API, such as `acquire` and `locks` |
//! | `exec`, `exec_args`, `nesting` | runs a command under a lock, also inside another `exec` |
//! | `platform` | refuses `exec` on systems other than Linux |
//! | [`policy`] | uploads and binds policies |
//! | `fence`, [`fence_proxy`], [`highest_token`] | make storage refuse stale fencing tokens |
//! | `completions` | prints shell completions |
//! | [`args`], [`service`] | shared flags, and the client that they configure |
//! | [`output`], `pages`, `table`, `when`, `holder` | format results for standard output |
//! | [`escape`] | makes untrusted text safe to print |
//! | `notice`, `waiting` | print warnings and progress on standard error |
//! | `failure`, `typed` | failures, their exit codes, and the flags that they name |
//!
//! Standard output carries only the result. An error message starts with its `code`, and each code
//! has one exit code.
//!
//! Throughout the crate, `given` names the arguments that the user has given to a command.

pub mod args;
mod completions;
pub mod escape;
#[cfg(all(target_os = "linux", not(leasehold_portable)))]
pub mod exec;
mod exec_args;
mod failure;
mod fence;
pub mod fence_proxy;
pub mod highest_token;
mod holder;
mod nesting;
pub mod notice;
pub mod output;
mod pages;
mod platform;
pub mod policy;
pub mod service;
mod table;
mod typed;
mod verbs;
mod waiting;
pub mod when;

use clap::{ArgMatches, Command, Subcommand as _};
pub use failure::Failure;
use leasehold_process::{data_dir, descriptors, duration, exit, init, log, settings, systemd};
use output::Output;
use service::{CallOptions, Service};
use std::process::{ExitCode, Termination};
use verbs::Verb;

/// The subcommands in the order of `--help`. The parameter `data` has the four commands that the
/// crate `leasehold_local` defines: `backup`, `restore`, `recover` and `generate`. They are passed
/// in because `--help` lists them between this crate's commands.
pub fn commands(data: [Command; 4]) -> impl Iterator<Item = Command> {
    let parent = Verb::augment_subcommands(Command::new("leasehold"));
    let verbs: Vec<Command> = parent.get_subcommands().cloned().collect();
    let verbs = verbs.into_iter().map(|verb| {
        // Clear the position that the temporary parent has assigned, so that the real parent
        // assigns one.
        let command = verb.display_order(None::<usize>).args(service::flags());
        let after = command.get_after_help().map(ToString::to_string).unwrap_or_default();
        command.after_help(format!("{after}\n\n{}", exit::HELP))
    });
    let others =
        [policy::command(), fence::command(), fence_proxy::command(), completions::command()];
    exec_args::commands().into_iter().chain(verbs).chain(data).chain(others)
}

/// Runs the subcommand in `matches`. `whole` is the definition of the binary's entire command line,
/// from which `completions` generates its script.
pub fn main(matches: &ArgMatches, whole: Command) -> ExitCode {
    let Some((name, given)) = matches.subcommand() else { return ExitCode::from(exit::USAGE) };
    if exec_args::is_part(name) {
        notice::set_output(output::format(given));
        return platform::exec(name, given);
    }
    if name == fence::NAME {
        return execute(given, |given| block_on(fence::run(given))?);
    }
    if !Verb::has_subcommand(name) {
        return execute(given, |given| completions::run(given, &whole));
    }
    execute(given, |given| {
        let verb: Verb = args::parsed(matches)?;
        call_with(&verb.options(), given, async |given, service| {
            Box::pin(verb.run(given, service)).await
        })
    })
}

/// Runs a command, and prints its failure if it fails.
///
/// As PID 1 of a container, this also reaps orphans. That would take the exit status of the
/// command's own children too, so it is not for a command such as `exec`.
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
    // Dropping the runtime would wait for its blocking threads, so a DNS lookup that hangs would
    // delay the exit.
    runtime.shutdown_background();
    Ok(done)
}

/// Builds a client of the service from the flags, and runs the command `name` with it.
pub fn call(
    name: &str,
    given: &ArgMatches,
    run: impl AsyncFnOnce(&ArgMatches, &Service) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let fails_fast = name == policy::NAME && policy::fails_fast(given);
    call_with(&CallOptions { fails_fast, ..CallOptions::default() }, given, run)
}

/// Runs a command with a client of the service. Meanwhile it tells the user if the service is slow
/// to answer or down, and exits at a signal.
fn call_with(
    options: &CallOptions,
    given: &ArgMatches,
    run: impl AsyncFnOnce(&ArgMatches, &Service) -> Result<(), Failure>,
) -> Result<(), Failure> {
    block_on(async {
        let innermost = innermost(given);
        let client_id = options.client_id.clone();
        let servers = service::servers(innermost, options.fallback_server.clone())?;
        let mut service = Service::at(servers, innermost, client_id, service::ATTEMPT_MAX)?;
        if options.fails_fast {
            service.client = service.client.failing_fast(service::FAIL_FAST);
        }
        let client = &service.client;
        // The message to print if the command takes long. There is none if the command prints its
        // own, or if the service has answered a request by then.
        let line = async {
            (!options.announces_wait && !client.was_served()).then(|| waiting::for_service(client))
        };
        let work = waiting::report_outages(client, options.is_long, run(given, &service));
        tokio::select! {
            biased;
            never = init::exit_on_signal() => never,
            done = waiting::announce(work, line) => done,
        }
    })?
}

/// The matches of the deepest subcommand, which include the global flags.
fn innermost(given: &ArgMatches) -> &ArgMatches {
    given.subcommand().map_or(given, |(_, inner)| innermost(inner))
}

/// Prints a failure and returns its exit code.
fn fail(failure: &Failure, given: &ArgMatches) -> ExitCode {
    print_failure(failure, output::format(innermost(given)));
    ExitCode::from(failure.exit_code())
}

fn print_failure(failure: &Failure, output: Output) {
    let text = match output {
        Output::Human => {
            let hint = service::proxy_hint(failure);
            format!("leasehold: {}: {}{hint}", failure.code(), failure.in_typed_words())
        }
        Output::Json => failure.json(),
    };
    log::STDERR.message(systemd::with_priority(tracing::Level::ERROR, &text));
}

/// Prints a line on standard error, ignoring write errors.
pub fn complain(line: &str) {
    log::STDERR.message(format_args!("leasehold: {line}"));
}
