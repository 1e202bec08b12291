//! `leasehold exec`: runs a command while holding a lock.
//!
//! The *job* is that command with all processes that it starts. It must be gone before the lock can
//! pass to another client, even if `exec` itself is killed or frozen. So `exec` uses three
//! processes of this binary, and the last one becomes the command:
//!
//! ```text
//! exec         acquires, renews and releases the lock, and forwards signals
//!   watchdog   stops the job if exec dies, or reports no renewal in time
//!     starter  executes the command, in a process group of its own
//! ```
//!
//! | file | does |
//! | --- | --- |
//! | `args`, `scheduling` | validate the command line, and name the run of a scheduled job |
//! | `request`, `locks`, `renewal` | acquire, renew and release the locks |
//! | `environment` | sets the job's environment variables |
//! | `expiry` | checks that the credential has not expired |
//! | `supervisor` | watches the job, the locks and signals, and decides the outcome |
//! | `watchdog`, `starter` | are the other two processes |
//! | `link`, `message` | define the socket and the messages between the processes |
//! | `job`, `serving`, `drain` | decide which processes belong to the job, and how they end |
//! | `process`, `group`, `signals`, `terminal` | wrap processes, signals and the terminal |
//!
//! A lock's *validity* is the time until which this machine can be sure to hold it. Invariants:
//!
//! - The job is gone when the validity ends, as long as either `exec` or the watchdog can run. If a
//!   hypervisor pauses the machine, that time counts only once the wall clock has jumped ahead.
//! - With several locks, the validity is the one that ends first.
//! - The job starts only after its watchdog, and only if validity is left.
//! - Once the job has started, the lock is released only if the job ended without losing the lock,
//!   and none of its processes is left, apart from those that only serve a daemon.
//! - The grant of a scheduled job is withdrawn only if the command certainly has not started.
//! - No signal goes to a group id that may have been reused.
//!
//! Linux's parent-death signal could not replace the watchdog: it is tied to one thread of the
//! parent, and reaches only one process and not its group.

mod args;
mod drain;
mod environment;
mod expiry;
mod group;
mod job;
mod link;
mod locks;
mod message;
mod process;
mod renewal;
mod request;
mod scheduling;
mod serving;
mod signals;
mod starter;
mod supervisor;
mod terminal;
mod watchdog;

use crate::exec_args::{STARTER, WATCHDOG};
use crate::failure::Failure;
use crate::service::{Credential, Service, own_label};
use crate::{exit, nesting, notice, waiting};
use args::ExecOptions;
use clap::ArgMatches;
use leasehold_client::{Client, Error};
use locks::Locks;
use request::WaitOutcome;
use rustix::process::{Signal, getpid, set_child_subreaper};
use signals::{HangUp, Signals};
use std::ffi::OsString;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitCode};
use std::time::Duration;
use supervisor::{Supervisor, Verdict};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// Runs `exec`, or the hidden subcommand of its watchdog or starter.
pub(crate) fn main(name: &str, given: &ArgMatches) -> ExitCode {
    match name {
        WATCHDOG => watchdog::main(&command_of(given)),
        STARTER => starter::main(&command_of(given)),
        _ => run(given),
    }
}

fn command_of(given: &ArgMatches) -> Vec<OsString> {
    let job = crate::args::parsed::<crate::exec_args::Job>(given);
    job.map(|job| job.command).unwrap_or_default()
}

/// A command that runs the hidden subcommand `part` of this same binary, even if an upgrade has
/// replaced the binary's file.
fn myself(part: &str) -> Command {
    let mut command = Command::new("/proc/self/exe");
    // If this process was started as `ld.so OPTIONS PROGRAM`, `/proc/self/exe` is the dynamic
    // loader, and `words` has the arguments that it needs. Otherwise `words` is empty.
    command.arg0("leasehold").args(leasehold_util::loader::words()).arg(part);
    if notice::is_json() {
        command.arg("--output=json");
    }
    command
}

/// Registers a descriptor with tokio, so that a task can wait until it is readable.
#[expect(deprecated, reason = "its successor is unsafe; our types own their descriptors")]
fn register<T: AsRawFd>(owner: T) -> io::Result<AsyncFd<T>> {
    AsyncFd::with_interest(owner, Interest::READABLE)
}

fn run(given: &ArgMatches) -> ExitCode {
    let outcome = ExecOptions::from(given).and_then(|options| {
        if !process::is_visible() {
            let why = "`exec` cannot see the job's processes: mount this PID namespace's own /proc";
            return Err(Failure::Local(why.to_owned()));
        }
        // If the watchdog dies, this process must inherit the job's first process. Any other parent
        // would reap it, and the id of the job's process group could then be reused.
        set_child_subreaper(Some(getpid())).map_err(|error| Failure::Local(error.to_string()))?;
        crate::block_on(lock_and_run(&options, given))?
    });
    outcome.unwrap_or_else(|failure| {
        if failure.exit_code() == exit::UNAVAILABLE && !notice::is_json() {
            // Make clear that an unknown outcome refers to the acquire and not to the job.
            notice::coded(
                failure.code(),
                &format!("{}; the job was not started", failure.detail()),
            );
        } else {
            crate::print_failure(&failure, crate::output::format(given));
        }
        ExitCode::from(match failure {
            Failure::Local(_) | Failure::Output(_) => exit::FAILED,
            wrong if wrong.exit_code() == exit::USAGE => exit::USAGE,
            // For any other failure, the command did not run.
            _ => exit::NOT_GOT,
        })
    })
}

/// Acquires the locks, runs the job, and gives the locks up. Returns the exit code of `exec`.
async fn lock_and_run(options: &ExecOptions, given: &ArgMatches) -> Result<ExitCode, Failure> {
    // A renewal must time out before the next one is due.
    let timeout = renewal::timeout(options.ttl);
    let own = || format!("{}/{}", own_label(), std::process::id());
    let label = options.client_id.clone().unwrap_or_else(own);
    let credential = Credential::of(given)?;
    // Block the signals before the client is built. It may start threads, and a thread that had not
    // inherited the block would take a signal's default action and end the process.
    let mut signals =
        Signals::catch(hang_up(options)).map_err(|error| Failure::Local(error.to_string()))?;
    let mut client = tokio::select! {
        client = build_client(given.clone(), label, timeout) => client?,
        () = signals.end() => return Ok(interrupted(&options.names())),
    };
    let outers = nesting::check(&client, &options.resources, options.mode).await?;
    if let (None, Some(outer)) = (&options.client_id, outers.last()) {
        // This `exec` runs inside the job of another. The service can detect a deadlock that
        // involves the outer locks only if both use the same client id.
        client = client.with_client_id(&outer.client_id);
    }
    let outer = nesting::holding(outers, client.client_id());
    let mut locks = Locks::new();
    let asking = request::get_all(options, &outer, &client, &mut locks, &mut signals);
    let outcome = tokio::select! {
        outcome = waiting::report_outages(&client, !options.wait.is_zero(), asking) => outcome,
        // Stop waiting, because without a valid credential a grant could be neither renewed nor
        // released.
        () = expiry::until_expired(&client, timeout) => return Ok(expired(&options.names())),
    };
    match outcome {
        Ok(WaitOutcome::Granted) => {}
        Ok(WaitOutcome::Interrupted) => {
            locks.abandon(&client).await;
            return Ok(interrupted(&options.names()));
        }
        Err(error) => {
            locks.abandon(&client).await;
            let code = options.conflict_exit_code.filter(|_| is_conflict(&error));
            return code.map(ExitCode::from).ok_or_else(|| error.into());
        }
    }
    // The check must be over before the first renewal is due.
    if expiry::has_expired(&client, timeout.min(locks.until().remaining() / 4)).await {
        return Ok(expired(&options.names()));
    }
    expiry::warn(&client, &credential).await;
    if matches!(credential, Credential::Command(_)) {
        // The client prints a warning when the credential command fails. If the job has filled the
        // pipe of standard error, that would block and delay the command's next run. So write
        // through a queue from here on.
        crate::log::STDERR.start();
    }
    let verdict = match Supervisor::start(options, &mut locks, &mut signals) {
        Ok(supervisor) => supervisor.run().await,
        Err(error) => Verdict::NotStarted(error.to_string()),
    };
    Ok(conclude(options, &client, locks, &mut signals, verdict).await)
}

/// Decides whether SIGHUP ends the wait for the lock. It does not for a standby in a leader
/// election that has no terminal, because a service manager that reloads the daemon sends SIGHUP to
/// the standbys too.
fn hang_up(options: &ExecOptions) -> HangUp {
    let is_service = options.is_standby() && terminal::Terminal::open().is_none();
    if is_service { HangUp::Reloads } else { HangUp::Ends }
}

/// Builds the client on another thread. That may block on the credential command, and a signal must
/// be able to end the wait.
async fn build_client(
    given: ArgMatches,
    label: String,
    timeout: Duration,
) -> Result<Client, Failure> {
    let built = tokio::task::spawn_blocking(move || Service::new(&given, Some(label), timeout));
    let service = built.await.map_err(|error| Failure::Local(error.to_string()))??;
    Ok(service.client)
}

fn interrupted(resource: &str) -> ExitCode {
    notice::plain("interrupted", &format!("interrupted while waiting for {resource}"));
    ExitCode::from(exit::NOT_GOT)
}

fn expired(resource: &str) -> ExitCode {
    let detail = format!(
        "the credential expired while waiting for {resource}, so the job was not started; \
         --credential-command can fetch a new JWT"
    );
    notice::coded("unauthenticated", &detail);
    ExitCode::from(exit::NOT_GOT)
}

/// Whether the only obstacle is another holder, an earlier run or a full queue.
fn is_conflict(error: &Error) -> bool {
    match error {
        Error::Held(_) | Error::WaitTimeout(_) => true,
        Error::Shed(problem) => problem.reason.as_deref() == Some("queue_full"),
        _ => false,
    }
}

/// Releases the locks if that is safe, reports the outcome, and returns the exit code.
async fn conclude(
    options: &ExecOptions,
    client: &Client,
    locks: Locks,
    signals: &mut Signals,
    verdict: Verdict,
) -> ExitCode {
    let resource = options.names();
    match verdict {
        Verdict::Ended { code, interrupt } => {
            let releasing = waiting::report_outages(client, true, locks.release(client, code));
            // A signal ends the retries of the release, but only after `GRACE`. Otherwise the
            // signal that has ended the job would also prevent the release.
            let interrupted = async {
                tokio::time::sleep(locks::GRACE).await;
                signals.end().await;
            };
            tokio::select! {
                () = releasing => {}
                () = interrupted => locks::report_not_released(&resource, "interrupted"),
            }
            if let Some(target) = interrupt {
                // Die of SIGINT as the job did, so that the calling shell ends its script or loop.
                crate::log::flush();
                signals::raise(Signal::INT, target);
            }
            ExitCode::from(code)
        }
        Verdict::Left { code, why } => {
            notice::plain(
                "not_released",
                &format!("{resource} is not released and will expire: {why}"),
            );
            ExitCode::from(code)
        }
        Verdict::NotStarted(why) => {
            locks.abandon(client).await;
            notice::plain("not_started", &format!("the job could not be started: {why}"));
            ExitCode::from(exit::FAILED)
        }
        Verdict::Lost(why) => {
            if locks.is_unused {
                locks.abandon(client).await;
            } else {
                locks.report_loss(client).await;
            }
            notice::coded("lost", &format!("{resource}: {why}"));
            ExitCode::from(exit::LOST)
        }
    }
}
