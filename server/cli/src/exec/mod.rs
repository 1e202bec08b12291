//! `leasehold exec`: runs a command while holding a lock.
//!
//! It uses three processes of this binary. The last one becomes the command.
//!
//! ```text
//! exec       gets and renews the lock, passes signals on, gives the lock back
//!   watchdog   ends the job if exec dies or falls silent
//!     starter -> the job, first process of a process group of its own
//! ```
//!
//! | file | does |
//! | --- | --- |
//! | `args` | what the command line asks for |
//! | `request`, `locks`, `renewal` | acquire, renew and release the locks |
//! | `environment` | the variables of the job |
//! | `expiry` | checks a credential that expires |
//! | `supervisor` | watches job, lock and signals, and decides the outcome |
//! | `watchdog`, `starter` | the other two processes |
//! | `link`, `message` | their socket and messages |
//! | `job`, `drain`, `readers` | which processes belong to the job, and how they end |
//! | `process`, `group`, `signals`, `terminal` | processes and the terminal |
//!
//! Invariants:
//!
//! - The job is gone when the validity ends, as long as either `exec` or the
//!   watchdog can run. A hypervisor pause counts only once the wall clock has jumped ahead.
//! - With several locks, the validity is the one that ends first.
//! - The job starts only after its watchdog, and only if validity is left.
//! - The lock is released only if the job ended by itself and none of its processes is left.
//! - No signal goes to a group id that may have been reused.
//!
//! A parent-death signal alone would not do: it depends on one thread, and reaches no process group.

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
mod readers;
mod renewal;
mod request;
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
use leasehold_client::renewal::Linger;
use leasehold_client::{BootInstant, Client, Error};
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

/// Runs `exec` or one of its parts.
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

/// Runs this same binary, even if its file has been replaced.
fn myself(part: &str) -> Command {
    let mut command = Command::new("/proc/self/exe");
    command.arg0("leasehold").args(leasehold_util::loader::words()).arg(part);
    if notice::is_json() {
        command.arg("--output=json");
    }
    command
}

#[expect(deprecated, reason = "its successor is unsafe; our types own their descriptors")]
fn register<T: AsRawFd>(owner: T) -> io::Result<AsyncFd<T>> {
    AsyncFd::with_interest(owner, Interest::READABLE)
}

fn run(given: &ArgMatches) -> ExitCode {
    let outcome = ExecOptions::from(given).and_then(|options| {
        // If the watchdog dies, we must inherit its child. Another parent would reap it.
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

async fn lock_and_run(options: &ExecOptions, given: &ArgMatches) -> Result<ExitCode, Failure> {
    // A renewal must time out before the next one is due.
    let timeout = renewal::timeout(options.ttl);
    let own = || format!("{}/{}", own_label(), std::process::id());
    let label = options.client_id.clone().unwrap_or_else(own);
    let credential = Credential::of(given)?;
    // The client may start threads, and they must inherit the blocked signals.
    let mut signals =
        Signals::catch(hang_up(options)).map_err(|error| Failure::Local(error.to_string()))?;
    let mut client = tokio::select! {
        client = build_client(given.clone(), label, timeout) => client?,
        () = signals.end() => return Ok(interrupted(&options.names())),
    };
    let outers = nesting::check(&client, &options.resources, options.mode).await?;
    if let (None, Some(outer)) = (&options.client_id, outers.last()) {
        // The service sees a deadlock through the outer locks only under their label.
        client = client.with_client_id(&outer.client_id);
    }
    let outer = nesting::holding(outers, client.client_id());
    let mut locks = Locks::new();
    let asking = request::get_all(options, &outer, &client, &mut locks, &mut signals);
    let outcome = tokio::select! {
        outcome = waiting::report_outages(&client, !options.wait.is_zero(), asking) => outcome,
        // A later grant could be neither renewed nor released.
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
            explain_raised_ttl(options, &error);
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
        // A warning must not hold up the command's next run, even if the job has filled the pipe.
        crate::log::STDERR.start();
    }
    let end = BootInstant::now().saturating_add(options.hold_at_least);
    let verdict = match Supervisor::start(options, &mut locks, &mut signals) {
        Ok(supervisor) => supervisor.run().await,
        Err(error) => Verdict::NotStarted(error.to_string()),
    };
    Ok(conclude(options, &client, locks, end, &mut signals, verdict).await)
}

/// A service manager sends the SIGHUP for a daemon's reload to its standbys too.
fn hang_up(options: &ExecOptions) -> HangUp {
    let is_service = options.is_standby() && terminal::Terminal::open().is_none();
    if is_service { HangUp::Reloads } else { HangUp::Ends }
}

/// Uses another thread, so that a signal ends the wait for a credential command.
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

/// A refusal may name a TTL that nobody has typed.
fn explain_raised_ttl(options: &ExecOptions, error: &Error) {
    let is_raised = options.ttl == Linger::ttl(Duration::ZERO, options.hold_at_least);
    let names_ttl = error.to_string().to_lowercase().contains("ttl");
    if is_raised && names_ttl && !notice::is_json() {
        let ttl_ms = options.ttl.as_millis();
        notice::plain("ttl", &format!("--hold-at-least has raised the TTL to {ttl_ms} ms"));
    }
}

/// Whether the only obstacle is another holder or a full queue.
fn is_conflict(error: &Error) -> bool {
    match error {
        Error::Held(_) | Error::WaitTimeout(_) => true,
        Error::Shed(problem) => problem.reason.as_deref() == Some("queue_full"),
        _ => false,
    }
}

/// Releases the locks if that is safe, and reports the outcome.
async fn conclude(
    options: &ExecOptions,
    client: &Client,
    locks: Locks,
    end: BootInstant,
    signals: &mut Signals,
    verdict: Verdict,
) -> ExitCode {
    let resource = options.names();
    match verdict {
        Verdict::Ended { code, leftovers, interrupt } => {
            let is_holding_on = !end.has_passed();
            let releasing = waiting::report_outages(client, true, locks.release_at(client, end));
            if is_holding_on {
                // After a signal the TTL keeps the lock.
                tokio::select! {
                    () = releasing => {}
                    () = signals.end() => {}
                    () = std::future::ready(()), if interrupt.is_some() => {}
                }
            } else {
                // A signal, also the one that has ended the job, still leaves time for a release.
                let interrupted = async {
                    tokio::time::sleep(locks::GRACE).await;
                    signals.end().await;
                };
                tokio::select! {
                    () = releasing => {}
                    () = interrupted => locks::report_not_released(&resource, "interrupted"),
                }
            }
            if let Some(leftovers) = leftovers {
                notice::coded(
                    "stopped",
                    &format!(
                        "{resource}: terminated {leftovers}, left running by the job; end the job \
                         with `wait` if they must finish, or use `setsid -f` if they must outlive the lock"
                    ),
                );
            }
            if let Some(target) = interrupt {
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
            locks.report_loss(client).await;
            notice::coded("lost", &format!("{resource}: {why}"));
            ExitCode::from(exit::LOST)
        }
    }
}
