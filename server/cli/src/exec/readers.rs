//! Finds the processes that are still working on a job's output when the job's command has ended,
//! so that `exec` waits for them instead of terminating them.
//!
//! A shell does not wait for `xz` in `dump | tee >(xz > dump.xz)`, and SIGTERM would leave the file
//! incomplete. We call such a process a *reader*: it has lost its parent, and its standard input is
//! a pipe of the job. A reader and its descendants are *spared*, while the job's other remaining
//! processes, the *leftovers*, get SIGTERM. Their exit closes the pipes that they have kept open,
//! so the readers see the end of their input.
//!
//! Some readers would never end, so the wait depends on the reader:
//!
//! | reader | example | is waited for |
//! | --- | --- | --- |
//! | it was started with `&`, and its pipe still has a writer | `dump \| gzip &` | not at all |
//! | its pipe has a writer that outlives the job | `exec > >(tee log)`, and a daemon | for [`QUIET`] |
//! | it listens on a port, or was started with `&` and has no connection | `echo x \| server &` | until it has slept for [`QUIET`] |
//! | any other | `>(xz)`, or an upload that waits for an answer | until it ends |
//!
//! The reader of the first row is stopped together with its writer. If it were spared, it would
//! take the writer's death for the end of the data, and finish a truncated file that looks whole.

use super::process::{Identity, Process};
use super::signals;
use leasehold_client::BootInstant;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{Mode, OFlags};
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::time::Duration;

/// The longest wait for readers.
const WAIT_MAX: Duration = Duration::from_secs(600);
/// The wait ends once no reader has been at work (see [`is_at_work`]) for this long.
const QUIET: Duration = Duration::from_secs(3);

/// These programs pass each line on at once. Any other, such as a compressor, may hold data until
/// its pipe closes.
const UNBUFFERED: [&str; 8] = ["tee", "cat", "logger", "systemd-cat", "ts", "bash", "sh", "zsh"];

/// The codes for an established and a listening socket in `/proc/PID/net/tcp`.
const CONNECTED: &str = "01";
const LISTEN: &str = "0A";

#[derive(Debug, Default)]
pub(crate) struct Readers {
    /// The processes that have been recognised as readers. They stay readers even if they close
    /// their standard input.
    known: BTreeSet<Identity>,
    /// When a reader was first seen, and when one was last seen at work.
    seen: Option<(BootInstant, BootInstant)>,
    /// The readers that had not finished with the output at the last check, with their descendants.
    unfinished: Vec<Process>,
    /// The processes that were `unfinished` when the wait had to end. If there are any, the job's
    /// output may be incomplete.
    pub(crate) cut_short: Vec<Process>,
}

impl Readers {
    /// Returns those of the job's living processes, `members`, that must not be signalled yet. The
    /// caller polls this until the job is gone. `is_stopping` tells whether a process has already
    /// been asked to stop.
    pub(crate) fn spare(
        &mut self,
        members: &[Process],
        is_stopping: impl Fn(&Process) -> bool,
        now: BootInstant,
    ) -> Vec<Process> {
        let mut spared = Vec::new();
        let mut is_any_at_work = false;
        self.unfinished.clear();
        for process in members.iter().filter(|it| !is_stopping(it)) {
            let has_pipe = self.known.contains(&process.id) || is_reader(process);
            if has_pipe && members.iter().all(|it| it.id.pid != process.parent) {
                self.known.insert(process.id);
                let family = with_children(process, members);
                let is_at_work = is_at_work(process, &family);
                is_any_at_work |= is_at_work;
                if is_at_work || may_hold_data(process, &family) {
                    self.unfinished.extend_from_slice(&family);
                }
                spared.extend(family);
            }
        }
        if spared.is_empty() {
            return spared;
        }
        let (first, last) = self.seen.get_or_insert((now, now));
        // A leftover that is still stopping may be what keeps a reader's pipe open.
        let has_leftovers = members.iter().any(|it| is_stopping(it) && !it.is_out_of_reach());
        if is_any_at_work || has_leftovers {
            *last = now;
        }
        if now >= first.saturating_add(WAIT_MAX).min(last.saturating_add(QUIET)) {
            self.give_up();
            spared.clear();
        }
        spared
    }

    pub(crate) fn were_seen(&self) -> bool {
        self.seen.is_some()
    }

    /// Records which readers lose unfinished work, because they are about to be stopped.
    pub(crate) fn give_up(&mut self) {
        if self.cut_short.is_empty() {
            self.cut_short = self.unfinished.clone();
        }
    }
}

fn with_children(process: &Process, members: &[Process]) -> Vec<Process> {
    let children = members.iter().filter(|it| it.parent == process.id.pid);
    let descendants = children.flat_map(|child| with_children(child, members));
    std::iter::once(process.clone()).chain(descendants).collect()
}

fn is_reader(process: &Process) -> bool {
    reads_pipe(process) && !(is_in_background(process) && has_writer(process))
}

/// Whether the process seems to have been started with `&`, for which a script's shell sets SIGINT
/// to be ignored. If `exec` itself ignores SIGINT, all processes inherit that, and we cannot tell.
fn is_in_background(process: &Process) -> bool {
    process.ignores(Signal::INT) && !signals::is_ignored(Signal::INT)
}

/// Whether the process's standard input is a pipe, other than the standard input of `exec` itself.
fn reads_pipe(process: &Process) -> bool {
    let pipe = |pid: i32| {
        let input = fs::metadata(format!("/proc/{pid}/fd/0")).ok()?;
        input.file_type().is_fifo().then(|| (input.dev(), input.ino()))
    };
    pipe(process.id.pid).is_some_and(|it| Some(it) != pipe(std::process::id().cast_signed()))
}

/// Whether a reader is finishing its work: its input has ended, and it is not an idle server.
/// `family` is the reader with its descendants.
fn is_at_work(reader: &Process, family: &[Process]) -> bool {
    if has_writer(reader) {
        return false;
    }
    let states: Vec<String> = family.iter().flat_map(tcp_states).collect();
    let has_socket = |state| states.iter().any(|it| it == state);
    // An ignored SIGINT alone does not identify a server. Some servers, such as Node.js, reset that
    // signal, so a listening socket counts too. And all readers of a script that ran under `&`
    // ignore SIGINT, so one with a connection is taken for an upload.
    let may_be_server = has_socket(LISTEN) || (is_in_background(reader) && !has_socket(CONNECTED));
    family.iter().any(|it| it.is_busy) || !may_be_server
}

/// Whether a reader whose pipe is still open may have buffered data, which SIGTERM would lose.
fn may_hold_data(reader: &Process, family: &[Process]) -> bool {
    has_writer(reader) && family.iter().any(|it| !UNBUFFERED.contains(&it.name.as_str()))
}

/// Whether some process still has the reader's input pipe open for writing. To find out, this opens
/// the pipe again through `/proc` and polls it, without reading from it. The kernel would not
/// report the hang-up of a named pipe in this way, so the result for one is false.
fn has_writer(reader: &Process) -> bool {
    let input = format!("/proc/{}/fd/0", reader.id.pid);
    if !fs::read_link(&input).is_ok_and(|it| it.to_string_lossy().starts_with("pipe:")) {
        return false;
    }
    let flags = OFlags::RDONLY | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let Ok(pipe) = rustix::fs::open(input, flags, Mode::empty()) else { return false };
    // With no events requested, `poll` reports only the hang-up that follows the last writer's
    // close.
    poll(&mut [PollFd::new(&pipe, PollFlags::empty())], Some(&Timespec::default())) == Ok(0)
}

/// The states of the TCP sockets of a process.
fn tcp_states(process: &Process) -> Vec<String> {
    let pid = process.id.pid;
    let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    let sockets = descriptors.filter_map(|it| fs::metadata(it.path()).ok());
    let sockets = sockets.filter(|it| it.file_type().is_socket());
    let inodes: Vec<String> = sockets.map(|it| it.ino().to_string()).collect();
    if inodes.is_empty() {
        return Vec::new();
    }
    let state_if_own = |row: &str| {
        let fields: Vec<&str> = row.split_whitespace().collect();
        let is_own = fields.len() > 9 && inodes.iter().any(|it| it == fields[9]);
        is_own.then(|| fields[3].to_owned())
    };
    let table = |name| fs::read_to_string(format!("/proc/{pid}/net/{name}")).unwrap_or_default();
    (table("tcp") + &table("tcp6")).lines().filter_map(state_if_own).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::{Command, Stdio};

    #[test]
    fn a_reader_that_never_ends_is_given_up_after_ten_minutes() {
        // `env` undoes an ignored SIGINT of the test runner.
        let mut command = Command::new("env");
        command.args(["--default-signal=INT", "sleep", "600"]).stdin(Stdio::piped());
        let mut child = command.spawn().expect("env is there");
        drop(child.stdin.take());
        let read = || Process::read(child.id().cast_signed()).expect("it is not reaped");
        while read().name != "sleep" {
            std::thread::yield_now();
        }

        let mut readers = Readers::default();
        let found = [0, 599, 600].map(|seconds| {
            let now = BootInstant::from_start(Duration::from_secs(seconds));
            (readers.spare(&[read()], |_| false, now).len(), readers.cut_short.len())
        });
        child.kill().expect("it is ours");
        child.wait().expect("it is ours");
        assert_eq!(found, [(1, 0), (1, 0), (0, 1)]);
    }
}
