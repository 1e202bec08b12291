//! The flags and the help text of `leasehold exec`, which runs a command under a lock.
//!
//! They are outside the module `exec`, because that is compiled only on Linux, while the command
//! must parse on every system.

use crate::duration::{Share, duration, human, share};
use crate::{args, output, service};
use clap::{Args as _, Command};
use leasehold_wire::api::RunRequest;
use std::ffi::OsString;
use std::time::Duration;

/// The hidden subcommand and the process name of the watchdog, which stops the command if `exec`
/// dies or freezes. An enclosing `exec` finds the watchdog of a nested `exec` by this name, and may
/// be of another release. So the name must never change.
pub(crate) const WATCHDOG: &str = "exec-guardian";
/// The hidden subcommand of the process that waits for the watchdog's order, and then executes the
/// user's command.
pub(crate) const STARTER: &str = "exec-starter";

const AFTER: &str = "\
CMD gets these environment variables:
  FENCING_RESOURCE  the name of the lock; percent-encode it for a header
  FENCING_TOKEN     send it with every write, so that stale writes are refused
  FENCING_MODE      exclusive or shared
  FENCING_HELD      tells a nested exec or acquire which locks are held
  LEASEHOLD_SLOT    with --permits N: this holder's unique number, 0 to N-1
  LEASEHOLD_PERIOD  with --once-per: the name of the period, such as 2027-01-08

With several --resource flags, CMD runs only while all locks are held. FENCING_RESOURCE_1,
FENCING_TOKEN_1 and so on follow the order of the flags. The variables without a number describe
the first lock.

CMD does not inherit LEASEHOLD_CREDENTIAL, so it needs a credential file to call Leasehold itself.
It inherits LEASEHOLD_CREDENTIAL_FILE and LEASEHOLD_CREDENTIAL_COMMAND unless a flag overrides them.
It inherits LEASEHOLD_SECRETS_DIR unless such a flag or LEASEHOLD_CREDENTIAL overrides it.
It also inherits LEASEHOLD_HEADERS.

The lock is renewed about four times per TTL. If a renewal fails, exec warns once. If none succeeds
in time, exec stops CMD before another client can acquire the lock: it sends SIGTERM one
--lease-margin before the lock expires, and SIGKILL half a margin later. CMD survives an outage
shorter than two thirds of the TTL minus the margin.

A forward jump of the wall clock counts as elapsed time. A paused virtual machine notices the pause
only when its wall clock is corrected or the next renewal is due.

The job is CMD and all that it starts, also through timeout or su. Only a daemon is no part of it:
a process that has left both the session and its parent, as under setsid -f. A step under su -c
looks like a daemon if timeout or Ctrl-C has ended su; runuser -u avoids that.
  - SIGTERM, INT, HUP, QUIT, USR1 and USR2 are forwarded once to the process group of CMD, or with
    --forward-to first to CMD alone. WINCH, TSTP, CONT and Ctrl-C always reach the group.
  - After SIGTERM, INT or QUIT, the job takes as long as it needs, and the lock is renewed meanwhile.
  - When CMD has exited, exec keeps the lock and waits for the rest of the job: ten minutes if CMD
    has succeeded, and five seconds if it has failed, or for a standby. Then the rest gets SIGTERM,
    and SIGKILL five seconds later. SIGTERM and Ctrl-C end that wait.
  - A process whose input comes only from a daemon, such as its logger, is left running.
  - The lock is not renewed while CMD is suspended (SIGSTOP, Ctrl-Z). CMD keeps the lock if it
    resumes in time.
  - A watchdog process kills the job if exec is killed, and stops it in time if exec is frozen.
    If the job is frozen together with both, it is stopped as soon as they resume.
  - If exec and the watchdog are both killed or both frozen, nothing stops the job. CMD dies with
    a killed watchdog, but its children do not.
  - exec cannot stop a daemon, work that a service does for the job (docker run, ssh) or a process
    that it may not signal (sudo), and a frozen process may run briefly when it resumes. Only
    storage that checks FENCING_TOKEN protects against these.
  - If another user's process is left one second after SIGKILL, exec names it and exits. The lock
    is not released, and expires after its TTL.

Each of --once-per, --hold-at-least, --until-success and --alert-after makes the lock a scheduled
job, whose last runs the service remembers: see `leasehold jobs`. exec then tries once, for an
exclusive lock. With several locks, the first that you name is the scheduled job.

The lock's history shows the exit code of exec. Only 0 counts as a success.

CMD can use the terminal, even in a pipeline. Ctrl-C, Ctrl-Z, fg and bg act on the whole pipeline.
If you suspend exec while it waits for the lock, and its turn comes, it loses that turn.

With --metadata leasehold.election=true, exec is a standby in a leader election, and its long wait
raises no alert. Without a terminal, it ignores SIGHUP while it waits.

Exit codes are those of CMD (128 + N if signal N killed it), or:
  64   invalid arguments
  70   CMD could not be started
  74   CMD exited with 0, but exec had to stop a process that it left running
  75   the lock was not acquired, the job has already run, or the wait was interrupted
  76   the lock was lost and the job was stopped
  126  CMD is not executable
  127  CMD was not found
-E replaces 75 only if the lock is held or the job has already run, not if the service is down.

Example for the crontab of several machines, of which only one should run the job:
  0 3 * * * leasehold exec -r job -E 0 --once-per day -- timeout -v -k 1m 1h ./job.sh";

/// `exec`, and the hidden subcommands of its two helper processes.
pub(crate) fn commands() -> [Command; 3] {
    let exec = Exec::augment_args(Command::new("exec")).args(service::flags());
    let part =
        |name: &'static str| Job::augment_args(Command::new(name)).hide(true).arg(output::flag());
    [exec, part(WATCHDOG), part(STARTER)]
}

/// Whether `name` is one of the [`commands`].
pub(crate) fn is_part(name: &str) -> bool {
    ["exec", WATCHDOG, STARTER].contains(&name)
}

/// The command that runs under the lock.
#[derive(Debug, clap::Args)]
pub(crate) struct Job {
    /// The command and its arguments, after --
    #[arg(value_name = "CMD", required = true, last = true)]
    pub(crate) command: Vec<OsString>,
}

/// The receivers of a forwarded signal: the process group of CMD, or CMD alone.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum ForwardTo {
    Group,
    First,
}

/// The calendar unit of `--once-per`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum OncePer {
    Hour,
    Day,
    Week,
    Month,
}

/// The flags that make the lock a scheduled job.
#[derive(Debug, clap::Args)]
pub(crate) struct Scheduling {
    /// Run CMD at most once in each period of this machine's calendar; hours are in UTC
    #[arg(long, value_name = "PERIOD", value_enum)]
    pub(crate) once_per: Option<OncePer>,
    /// Let no other run start within this time of this run's start, even if CMD fails, so that a
    /// machine with a slow clock does not run it again. The lock is released when CMD ends
    #[arg(long, value_name = "TIME", value_parser = |text: &str| job_time(text, 0))]
    pub(crate) hold_at_least: Option<Duration>,
    /// Count only the runs that have succeeded, so that a failed or lost run is repeated
    #[arg(long)]
    pub(crate) until_success: bool,
    /// Report the job as overdue if no run that began within this time has succeeded
    #[arg(long, value_name = "TIME", value_parser = |text: &str| job_time(text, 1))]
    pub(crate) alert_after: Option<Duration>,
}

fn job_time(text: &str, min_ms: u64) -> Result<Duration, String> {
    let (time, max_ms) = (duration(text)?, RunRequest::DURATION_MS_MAX);
    if !(min_ms..=max_ms).contains(&args::ms(time)) {
        return Err(format!("the time must be from {min_ms}ms to {}", human(max_ms)));
    }
    Ok(time)
}

/// Run a command while holding a lock
#[derive(Debug, clap::Args)]
#[command(after_help = AFTER)]
pub(crate) struct Exec {
    /// The name of the lock (1 to 512 bytes); can be repeated for up to 16 locks
    #[arg(long, value_name = "NAME", short = 'r', required = true)]
    pub(crate) resource: Vec<String>,
    /// The time to live: the lock expires this long after its last renewal, so others wait this
    /// long after a crash
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "10s")]
    pub(crate) ttl: Duration,
    /// The maximum time to wait for the lock; 0s tries once. Unreachable servers are retried for
    /// another 15s. A scheduled job does not wait
    #[arg(long, value_name = "TIME", value_parser = duration, default_value = "60s")]
    pub(crate) wait: Duration,
    /// Wait silently, and exit with this code (0 to 255) if another client still holds the lock,
    /// or the job has already run
    #[arg(long, value_name = "CODE", short = 'E')]
    pub(crate) conflict_exit_code: Option<u8>,
    #[command(flatten)]
    pub(crate) scheduling: Scheduling,
    /// The longest hold that is still of use (50ms to 1h). While most such holders take longer,
    /// fewer are admitted. It never ends a hold [default: the domain's]
    #[arg(long, value_name = "TIME", value_parser = args::hold_target)]
    pub(crate) hold_target: Option<Duration>,
    #[command(flatten)]
    pub(crate) sharing: args::Sharing,
    #[command(flatten)]
    pub(crate) metadata: args::Metadata,
    /// The part of the TTL that is reserved for stopping CMD before the lock expires
    #[arg(long, value_name = "PERCENT", value_parser = share, default_value = "20%")]
    pub(crate) lease_margin: Share,
    /// The target of forwarded signals: CMD's process group, or CMD alone (first). A lost lock
    /// always stops the whole job
    #[arg(long, value_name = "WHO", value_enum, default_value = "group")]
    pub(crate) forward_to: ForwardTo,
    /// Stop the processes that CMD leaves running, instead of waiting for them, and still exit
    /// with the code of CMD. Their work may be lost
    #[arg(long)]
    pub(crate) stop_leftovers: bool,
    #[arg(long, value_name = "LABEL")]
    #[arg(help = "The name to show as the holder [default: USER@HOST/PID, or the outer exec's]")]
    pub(crate) client_id: Option<String>,
    #[command(flatten)]
    pub(crate) job: Job,
}
