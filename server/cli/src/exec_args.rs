//! The command line of `exec`. It exists on every system, also where `exec` cannot run.

use crate::duration::{duration, share};
use crate::{args, output, service};
use clap::{Arg, ArgAction, Command, value_parser};
use std::ffi::OsString;

pub(crate) const GUARDIAN: &str = "exec-guardian";
pub(crate) const STARTER: &str = "exec-starter";

const AFTER: &str = "\
CMD gets these variables:
  FENCING_RESOURCE  the name of the lock; percent-encode it for a header
  FENCING_TOKEN     send it with every write, so that stale ones are refused
  FENCING_MODE      exclusive or shared
  FENCING_HELD      this lock, for exec and acquire inside CMD
  LEASEHOLD_SLOT    with --permits N: a number from 0 to N-1 that no other holder has
With several --resource, CMD runs only while all are held. FENCING_RESOURCE_1, FENCING_TOKEN_1 and
so on follow the order of the command line; the names without a number are those of the first.
LEASEHOLD_CREDENTIAL is not passed on: a CMD that calls the service itself needs a credential file.
Nor are LEASEHOLD_CREDENTIAL_FILE and LEASEHOLD_CREDENTIAL_COMMAND, if a flag overrides them.

The lock is renewed at a third of the TTL. If a renewal is not confirmed, exec warns once. If none
is confirmed before the validity ends, CMD is stopped: SIGTERM at the end less the margin, SIGKILL at the end
less half of it, so that it has ended before another client can get the lock. An outage of less than TTL x 2/3 - margin does not stop CMD: by the time that a renewal fails, a third of
the TTL is over. A longer TTL or a smaller margin survives a longer outage.

A wall clock that jumps ahead counts as time passed. A machine that a hypervisor has paused notices
nothing until its wall clock is stepped or the next renewal is due.

CMD runs in a process group of its own. These rules apply to that group:
  - SIGTERM, INT, HUP, QUIT, USR1, USR2, WINCH, TSTP and CONT are passed on to it.
  - When CMD ends, what it left running in the group gets SIGTERM, and SIGKILL five seconds later;
    only then the lock is given back. One line names these processes.
  - While CMD is stopped (SIGSTOP, Ctrl-Z) the lock is not renewed: a job that does not work does
    not keep others waiting. If it resumes in time nothing is lost.
  - A second process, the guardian, kills the group if exec itself is killed, and stops it in time if
    exec is frozen. If all of them are frozen at once, the group is stopped as soon as they thaw.
    If exec and guardian are both killed or both frozen and CMD is not, nobody is left to stop it:
    CMD itself dies with a killed guardian, but not what it has started.
  - A process that leaves the group (setsid) is not stopped, nor is one that runs as another
    user (sudo), nor anything in the instant after a thaw. Only fencing protects from all of these:
    storage that compares FENCING_TOKEN.
  - If a process of another user is still in the group a second after SIGKILL, exec says so and ends.
    The lock is not given back then, nor renewed any more: it ends with its TTL.

CMD can use the terminal, also in a pipeline. Ctrl-C, Ctrl-Z, fg and bg act on the whole pipeline.
While exec waits for the lock, Ctrl-Z stops exec: if it is still stopped when its turn comes, it
loses that turn.

Exit codes: that of CMD (128 and the number of the signal if one ended it); 127 no such command,
126 not executable; 75 the lock was not got, or the wait for it was interrupted; 76 the lock was
lost and CMD stopped; 64 wrong use; 70 the job could not be started. With -E, a lock that
somebody else holds gives that code and no message; a service that is down still gives 75.

With --metadata leasehold.election=true, exec is a standby: its wait raises no alert.

Example, in a crontab on several machines:
  0 3 * * *  leasehold exec --resource nightly --wait 0s -E 0 --hold-at-least 1m -- ./nightly.sh";

/// `exec` and its hidden parts.
pub(crate) fn commands() -> [Command; 3] {
    let part = |name| Command::new(name).hide(true).arg(output::flag()).arg(command_arg());
    [exec(), part(GUARDIAN), part(STARTER)]
}

pub(crate) fn is_part(name: &str) -> bool {
    ["exec", GUARDIAN, STARTER].contains(&name)
}

fn command_arg() -> Arg {
    args::positional("command", "CMD", "The command and its arguments, after --")
        .num_args(1..)
        .last(true)
        .value_parser(value_parser!(OsString))
}

fn exec() -> Command {
    Command::new("exec")
        .about("Run a command while holding a lock")
        .after_help(AFTER)
        .arg(
            args::option("resource", "NAME", "What to lock: 1 to 512 bytes; may be given for up to 16 locks")
                .short('r')
                .action(ArgAction::Append)
                .required(true),
        )
        .arg(args::ttl().default_value("10s").help(
            "The lock ends this long after the last renewal: how long others wait after a crash",
        ))
        .arg(
            args::wait()
                .default_value("60s")
                .help("How long to stand in line for the lock; 0s tries once. Servers that cannot be reached are tried for 15s more"),
        )
        .arg(
            args::option("conflict-exit-code", "CODE", "Wait in silence, and exit with this code (0 to 255) if somebody else still holds the lock").short('E').value_parser(value_parser!(u8)),
        )
        .arg(
            args::option("hold-at-least", "TIME", "Keep the lock so long after the start of CMD, also if CMD fails, so that a machine with a late clock does not run it again; raises the TTL to that")
                .value_parser(duration),
        )
        .arg(args::mode())
        .arg(args::permits())
        .arg(args::metadata())
        .arg(
            args::option("lease-margin", "PERCENT", "The share of the TTL that stopping CMD may take").value_parser(share).default_value("20%"),
        )
        .arg(args::client_id().help("The label of the holder [default: USER@HOST/PID, or that of the exec around this one]"))
        .arg(command_arg())
        .args(service::flags())
}
