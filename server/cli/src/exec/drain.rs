//! Decides which processes of a job get SIGTERM and which are waited for, once the job's first
//! process has ended. The *job* is the command that `exec` runs, with all that it starts, and its
//! *members* are its living processes.
//!
//! Many programs take a second signal as the order to abort their clean-up. So when the user asks
//! the job to stop, each process that receives the request *drains*: `exec` sends it no further
//! signal of its own, and waits for it without a time limit.
//!
//! For the same reason, `exec` does not signal a process group that a living member of another
//! group has started. That member, such as `timeout` or a nested `exec`, passes signals on itself.

use super::process::{Identity, Process, State};
use rustix::process::Signal;
use std::collections::{BTreeMap, BTreeSet};

/// Records which processes of the job have had a signal that asks them to stop.
#[derive(Debug, Default)]
pub(crate) struct Drain {
    /// Whether the user has asked the job to stop, with a signal or with Ctrl-C. Until then no
    /// process drains.
    pub(crate) is_requested: bool,
    /// The processes that have been sent a stop signal since that request, and do not ignore it.
    asked: BTreeSet<Identity>,
    /// The process groups to which `exec` or its watchdog (the helper process that stops the job
    /// before the lock expires) has sent SIGTERM, without the user asking for it.
    pub(crate) terminated: BTreeSet<i32>,
    /// The processes to which `exec` has sent SIGTERM individually, and not through their group.
    pub(crate) terminated_alone: BTreeSet<Identity>,
}

/// Whether `signal` is a request to stop. SIGHUP is not, because it makes many daemons reload.
pub(crate) fn asks_to_stop(signal: Signal) -> bool {
    matches!(signal, Signal::TERM | Signal::INT | Signal::QUIT)
}

/// The job's process groups, without those in which a process has its parent in another of them.
/// For `timeout 5 cmd` in a script, that leaves out the group of `timeout` while the script lives.
pub(crate) fn top_groups(members: &[Process]) -> BTreeSet<i32> {
    let group_of: BTreeMap<i32, i32> = members.iter().map(|it| (it.id.pid, it.group)).collect();
    let mut groups: BTreeSet<i32> = group_of.values().copied().collect();
    for process in members {
        if group_of.get(&process.parent).is_some_and(|group| *group != process.group) {
            groups.remove(&process.group);
        }
    }
    groups
}

impl Drain {
    /// Records which members of `group` start to drain because `signal` is sent to that group.
    ///
    /// `members` must have been read before the signal was sent. A process may start to ignore the
    /// signal while it handles it, and would then seem not to have received it.
    pub(crate) fn note(&mut self, group: i32, members: &[Process], signal: Signal) {
        if self.is_requested && asks_to_stop(signal) {
            let hears =
                |it: &&Process| it.group == group && !it.ignores(signal) && !it.is_out_of_reach();
            self.asked.extend(members.iter().filter(hears).map(|it| it.id));
        }
    }

    /// Whether `exec` must wait for `process` to end by itself. A suspended process would never
    /// end, so it does not count.
    pub(crate) fn is_draining(&self, process: &Process) -> bool {
        process.state == State::Running && self.asked.contains(&process.id)
    }

    /// Whether `process` has had a signal that asks it to end, from the user or from `exec`.
    pub(crate) fn is_stopping(&self, process: &Process) -> bool {
        self.asked.contains(&process.id)
            || self.terminated.contains(&process.group)
            || self.terminated_alone.contains(&process.id)
    }

    /// The members that have lost their parent and ignore SIGINT, as a command under `&` does, so
    /// that Ctrl-C has not stopped them. The caller sends them SIGTERM, because a draining process
    /// may be waiting for the end of their output.
    pub(crate) fn overlooked<'a>(&self, members: &'a [Process]) -> Vec<&'a Process> {
        let is_orphan = |process: &&Process| members.iter().all(|it| it.id.pid != process.parent);
        let ignores_interrupt =
            |it: &&Process| it.ignores(Signal::INT) && !self.asked.contains(&it.id);
        members.iter().filter(ignores_interrupt).filter(is_orphan).collect()
    }

    /// The process groups that should get SIGTERM now: the [`top_groups`] that have not had it yet
    /// and have no draining member.
    pub(crate) fn due(&self, members: &[Process]) -> BTreeSet<i32> {
        let mut groups = &top_groups(members) - &self.terminated;
        for process in members.iter().filter(|it| self.is_draining(it)) {
            groups.remove(&process.group);
        }
        groups
    }
}
