//! The process group of a job.
//!
//! The group id stays reserved until its first process is reaped. Neither the guardian nor `exec`,
//! which inherits that process if the guardian dies, reaps it. So a signal cannot hit a reused id.

use rustix::io::Errno;
use rustix::process::{Pid, Signal, getpid, kill_process_group, test_kill_process};
use std::fs;

/// How many processes a message names.
const NAMED_MAX: usize = 5;
/// Bounds a walk up the process table, which changes meanwhile.
const ANCESTORS_MAX: usize = 1024;

/// A process group, named by its first process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Group(Pid);

impl Group {
    pub(crate) const fn of(leader: Pid) -> Self {
        Self(leader)
    }

    /// Refuses ids below 2: `kill` reads 0 as the caller's group and 1 as all processes.
    pub(crate) fn from_raw(number: i32) -> Option<Self> {
        (number > 1).then(|| Pid::from_raw(number)).flatten().map(Self)
    }

    pub(crate) const fn leader(self) -> Pid {
        self.0
    }

    /// Ignores errors: the group may be empty, or its processes may belong to other users.
    pub(crate) fn signal(self, signal: Signal) {
        let _ = kill_process_group(self.0, signal);
    }

    /// Whether any member can still run; zombies cannot. Without `/proc` this is false, and the
    /// kill has to be trusted.
    pub(crate) fn is_alive(self) -> bool {
        self.running().next().is_some()
    }

    /// Whether members run and we may signal none of them.
    ///
    /// Tests each process, because a signal to the group succeeds as long as its zombie leader
    /// exists.
    pub(crate) fn is_out_of_reach(self) -> bool {
        let mut running = self.running().peekable();
        running.peek().is_some()
            && running.all(|process| test_kill_process(process) == Err(Errno::PERM))
    }

    /// Its running processes, for a message. None if there are none.
    pub(crate) fn describe(self) -> Option<String> {
        let mut all = self.running().filter_map(|process| {
            let pid = process.as_raw_pid();
            let name = fs::read(format!("/proc/{pid}/comm")).ok()?;
            Some(format!("{} (pid {pid})", String::from_utf8_lossy(&name).trim_end()))
        });
        let named = all.by_ref().take(NAMED_MAX).collect::<Vec<_>>().join(", ");
        match all.count() {
            0 => (!named.is_empty()).then_some(named),
            more => Some(format!("{named} and {more} more")),
        }
    }

    /// Whether this process started the group's first process, directly or not.
    pub(crate) fn descends_from_us(self) -> bool {
        let parent = |pid: &i32| {
            let stat = fs::read(format!("/proc/{pid}/stat")).ok()?;
            fields(&stat)?.nth(1)?.parse().ok()
        };
        let ancestors = std::iter::successors(parent(&self.0.as_raw_pid()), parent);
        ancestors.take(ANCESTORS_MAX).any(|pid| pid == getpid().as_raw_pid())
    }

    fn running(self) -> impl Iterator<Item = Pid> {
        let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
        processes.filter_map(move |entry| {
            let number = entry.file_name().to_str()?.parse().ok()?;
            // The kernel cuts the name after 15 bytes, so it may not be UTF-8.
            let stat = fs::read(entry.path().join("stat")).ok()?;
            runs_in(&stat, self.0.as_raw_pid()).then(|| Pid::from_raw(number))?
        })
    }
}

/// The fields of `/proc/PID/stat` that follow the name.
fn fields(stat: &[u8]) -> Option<impl Iterator<Item = &str>> {
    // The name in parentheses may hold anything, parentheses and spaces too.
    let name_ends = stat.windows(2).rposition(|two| two == b") ")?;
    Some(std::str::from_utf8(&stat[name_ends + 2..]).ok()?.split(' '))
}

/// Whether a `/proc/PID/stat` line describes a live process of `group`.
fn runs_in(stat: &[u8], group: i32) -> bool {
    let Some(mut fields) = fields(stat) else { return false };
    let (state, _parent, of_group) = (fields.next(), fields.next(), fields.next());
    !matches!(state, Some("Z" | "X" | "x"))
        && of_group.and_then(|of| of.parse().ok()) == Some(group)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::process::CommandExt as _;
    use std::process::Command;

    #[test]
    fn a_line_of_the_process_table_is_read_whatever_the_name_is() {
        assert!(runs_in(b"12 (a) S 7) S 1 34 34 0 -1", 34));
        assert!(runs_in(b"12 (nightly-report\xc3) S 1 34 34 0 -1", 34), "cut within a letter");
        assert!(runs_in(b"12 (sh) T 1 34 34 0 -1", 34), "stopped processes can go on");
        assert!(!runs_in(b"12 (sh) Z 1 34 34 0 -1", 34));
        assert!(!runs_in(b"12 (sh) S 1 35 34 0 -1", 34));
        assert!(!runs_in(b"", 34));
    }

    #[test]
    fn numbers_with_another_meaning_are_no_groups() {
        for number in [i32::MIN, -1, 0, 1] {
            assert_eq!(Group::from_raw(number), None);
        }
    }

    #[test]
    fn a_group_is_alive_until_all_of_it_has_ended() {
        let mut first =
            Command::new("sleep").arg("600").process_group(0).spawn().expect("sleep is there");
        let leader = Pid::from_child(&first);
        let group = Group::of(leader);
        let mut second = Command::new("sleep")
            .arg("600")
            .process_group(leader.as_raw_pid())
            .spawn()
            .expect("sleep is there");
        first.kill().expect("it is ours");
        assert!(group.is_alive(), "the second is left");
        assert!(!group.is_out_of_reach(), "the second is ours as well");
        group.signal(Signal::KILL);
        second.wait().expect("it is ours");
        while group.is_alive() {
            std::thread::yield_now();
        }
        first.wait().expect("it is ours");
    }
}
