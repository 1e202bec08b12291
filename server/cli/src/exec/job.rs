//! Which processes belong to a job, and how all of them are killed.
//!
//! A job is its first process group, the watchdog's descendants in the session of `exec`, and the
//! children of all those. So it includes a step under `timeout`, which has its own group, and one under
//! `su -c`, which has its own session. A daemon has left both the session and its parent.
//!
//! A signal can end a parent before its child, which would then look like a daemon. So before such a
//! signal, the job *claims* the sessions of all its processes.

use super::WATCHDOG;
use super::group::Group;
use super::process::{self, Process};
use rustix::process::{Signal, getpid};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// Bounds the hunt for processes that were forked during a kill.
const KILL_ROUNDS_MAX: usize = 100;
/// How long the watchdog of a nested `exec` may take to kill its job. A full pipe can block its exit.
const NESTED_TIMEOUT: Duration = Duration::from_secs(1);
/// No event reports the exit of a non-child.
const NESTED_POLL: Duration = Duration::from_millis(5);

#[derive(Debug)]
pub(crate) struct Job {
    pub(crate) first: Group,
    /// The watchdog adopts the job's orphans. Without `/proc` it is unknown, and only `first` is reached.
    watchdog: Option<Process>,
    sessions: BTreeSet<i32>,
}

impl Job {
    pub(crate) fn new(first: Group, watchdog: Option<Process>) -> Self {
        let sessions = watchdog.iter().map(|it| it.session).collect();
        Self { first, watchdog, sessions }
    }

    /// Its living processes.
    pub(crate) fn members(&self) -> Vec<Process> {
        let members = self.scan();
        // A scan can miss a process whose parent ends meanwhile.
        if members.is_empty() { self.scan() } else { members }
    }

    fn scan(&self) -> Vec<Process> {
        let mut members = Vec::new();
        let mut children: BTreeMap<i32, Vec<Process>> = BTreeMap::new();
        for process in process::living() {
            children.entry(process.parent).or_default().push(process);
        }
        let mut linking = BTreeSet::new();
        let mut descendants = self.take_roots(&mut children);
        while let Some(process) = descendants.pop() {
            descendants.extend(children.remove(&process.id.pid).unwrap_or_default());
            if self.sessions.contains(&process.session) || linking.contains(&process.parent) {
                // The watchdog of a nested `exec` has adopted the daemons of its own job.
                if process.name != WATCHDOG {
                    linking.insert(process.id.pid);
                }
                members.push(process);
            }
        }
        let others = children.into_values().flatten();
        members.extend(others.filter(|it| it.group == self.first.number()));
        members
    }

    /// Takes the children of the watchdog, also those that `exec` has inherited at its death.
    fn take_roots(&self, children: &mut BTreeMap<i32, Vec<Process>>) -> Vec<Process> {
        let Some(watchdog) = &self.watchdog else { return Vec::new() };
        let mut roots = children.remove(&watchdog.id.pid).unwrap_or_default();
        if !watchdog.is_alive() {
            // A script may have left children to `exec` that are no part of the job.
            let own_group = nix::unistd::getpgrp().as_raw();
            let is_inherited =
                |it: &Process| it.id.started >= watchdog.id.started && it.group != own_group;
            let own = children.remove(&getpid().as_raw_pid()).unwrap_or_default();
            roots.extend(own.into_iter().filter(is_inherited));
        }
        roots
    }

    /// Claims the sessions of these members, and returns those that are new.
    pub(crate) fn claim(&mut self, members: &[Process]) -> Vec<i32> {
        members.iter().map(|it| it.session).filter(|it| self.sessions.insert(*it)).collect()
    }

    /// Adds a session that the other of `exec` and the watchdog has claimed.
    pub(crate) fn add_session(&mut self, session: i32) {
        self.sessions.insert(session);
    }

    /// Signals the members of one process group. Only the id of the first is safe from reuse.
    pub(crate) fn signal_group(&self, group: i32, members: &[Process], signal: Signal) {
        if group == self.first.number() {
            return self.first.signal(signal);
        }
        for process in members.iter().filter(|it| it.group == group) {
            process.signal(signal);
        }
    }

    /// The watchdog of a nested `exec` goes last, because only it knows which sessions its job has
    /// claimed. It kills that job when its `exec` dies.
    pub(crate) fn kill(&mut self) {
        let watchdogs = self.kill_all_but_watchdogs();
        let begun = Instant::now();
        while watchdogs.iter().any(Process::is_alive) && begun.elapsed() < NESTED_TIMEOUT {
            std::thread::sleep(NESTED_POLL);
        }
        for watchdog in watchdogs {
            watchdog.signal(Signal::KILL);
        }
    }

    /// Returns the watchdogs.
    fn kill_all_but_watchdogs(&mut self) -> Vec<Process> {
        // This halts most jobs at once, and keeps the parents alive for the scan.
        self.first.signal(Signal::STOP);
        let mut seen = BTreeSet::new();
        let mut watchdogs = Vec::new();
        for _ in 0..KILL_ROUNDS_MAX {
            let mut members = self.members();
            self.claim(&members);
            self.first.signal(Signal::KILL);
            members.retain(|it| seen.insert(it.id));
            if members.is_empty() {
                break;
            }
            for process in members {
                if process.name == WATCHDOG {
                    process.signal(Signal::CONT);
                    watchdogs.push(process);
                } else {
                    process.signal(Signal::KILL);
                }
            }
        }
        watchdogs
    }
}
