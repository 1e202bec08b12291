//! Decides who gets SIGTERM and who is waited for, once a job's first process has ended.
//!
//! Many programs take a second signal as the order to abort. So a process that has been asked to stop
//! *drains*: it gets no further signal from `exec`, and no time limit. Likewise a process group is
//! left to the process that has started it, such as a nested `exec`, for as long as that lives.

use super::process::{Identity, Process, State};
use rustix::process::Signal;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(crate) struct Drain {
    /// Somebody has asked the job to stop. Otherwise nothing drains.
    pub(crate) is_requested: bool,
    asked: BTreeSet<Identity>,
    /// The process groups to which `exec` or the watchdog has sent a SIGTERM of its own.
    pub(crate) terminated: BTreeSet<i32>,
    /// The processes to which `exec` has sent one apart from their group.
    pub(crate) terminated_alone: BTreeSet<Identity>,
}

/// SIGHUP is not among these, because daemons reload at it.
pub(crate) fn asks_to_stop(signal: Signal) -> bool {
    matches!(signal, Signal::TERM | Signal::INT | Signal::QUIT)
}

/// The process groups that no living process in another group of the job has started.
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
    /// Notes that a group gets a signal. `members` is from before that, because a process may ignore
    /// the signal once it handles it.
    pub(crate) fn note(&mut self, group: i32, members: &[Process], signal: Signal) {
        if self.is_requested && asks_to_stop(signal) {
            let hears =
                |it: &&Process| it.group == group && !it.ignores(signal) && !it.is_out_of_reach();
            self.asked.extend(members.iter().filter(hears).map(|it| it.id));
        }
    }

    pub(crate) fn is_draining(&self, process: &Process) -> bool {
        process.state == State::Running && self.asked.contains(&process.id)
    }

    /// Whether it has had a signal that asks it to end.
    pub(crate) fn is_stopping(&self, process: &Process) -> bool {
        self.asked.contains(&process.id)
            || self.terminated.contains(&process.group)
            || self.terminated_alone.contains(&process.id)
    }

    /// The orphans that have ignored an interrupt. A process that drains may wait for their output.
    pub(crate) fn overlooked<'a>(&self, members: &'a [Process]) -> Vec<&'a Process> {
        let is_orphan = |process: &&Process| members.iter().all(|it| it.id.pid != process.parent);
        let ignores_interrupt =
            |it: &&Process| it.ignores(Signal::INT) && !self.asked.contains(&it.id);
        members.iter().filter(ignores_interrupt).filter(is_orphan).collect()
    }

    /// The groups that get SIGTERM now.
    pub(crate) fn due(&self, members: &[Process]) -> BTreeSet<i32> {
        let mut groups = &top_groups(members) - &self.terminated;
        for process in members.iter().filter(|it| self.is_draining(it)) {
            groups.remove(&process.group);
        }
        groups
    }
}
