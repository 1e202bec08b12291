//! Signals the job, and waits until all of it has ended.

use super::{FirstProcess, Supervisor};
use crate::exec::drain::{asks_to_stop, top_groups};
use crate::exec::job::Job;
use crate::exec::message::Order;
use crate::exec::process::{Process, describe};
use crate::exec_args::ForwardTo;
use crate::notice;
use leasehold_client::BootInstant;
use rustix::process::{Signal, kill_process};
use std::ops::RangeInclusive;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// The delay before leftover processes get SIGTERM. A daemon may be about to call `setsid`, or
/// `tee` about to write its last line.
const LEFTOVER_GRACE: Duration = Duration::from_millis(100);
/// The delay from their SIGTERM to SIGKILL.
const LEFTOVER_TIMEOUT: Duration = Duration::from_secs(5);
/// After SIGKILL, how long to wait for processes that we may not signal.
const OUT_OF_REACH_TIMEOUT: Duration = Duration::from_secs(1);
/// The growing poll interval while a job ends. No event reports the exit of a non-child.
const LOOK_AGAIN: RangeInclusive<Duration> = Duration::from_millis(5)..=Duration::from_millis(100);
/// A look at thousands of processes blocks the thread that renews. So the rest after a look is this
/// many times as long as the look.
const REST_PER_LOOK: u32 = 9;
/// A look seems long if `exec` was frozen during it, and the release must not wait for that.
const REST_MAX: Duration = Duration::from_secs(2);

impl Supervisor<'_> {
    /// Passes a signal on.
    pub(super) fn forward(&mut self, signal: Signal, to: ForwardTo) {
        let Some(first) = self.first_group() else {
            if !self.early.contains(&signal) {
                self.early.push(signal);
            }
            return;
        };
        match signal {
            // `exec` may have been stopped too, for longer than the lock lasted.
            Signal::CONT if self.overdue().has_passed() => return,
            Signal::CONT | Signal::TSTP | Signal::TTIN | Signal::TTOU | Signal::WINCH => {
                return first.signal(signal);
            }
            _ => {}
        }
        if asks_to_stop(signal) {
            self.drain.is_requested = true;
            self.readers.give_up();
        }
        let members = self.members();
        // A reload that ends no parent must not cost a daemon that the job will leave behind.
        let is_parent = |process: &&Process| members.iter().any(|it| it.parent == process.id.pid);
        let mut parents = members.iter().filter(|it| it.group == first.number()).filter(is_parent);
        if asks_to_stop(signal) || parents.any(|it| !it.survives(signal)) {
            self.claim(&members);
        }
        if self.first_process == FirstProcess::Gone {
            for group in top_groups(&members) {
                self.signal_group(group, &members, signal);
            }
        } else if to == ForwardTo::Group {
            self.signal_group(first.number(), &members, signal);
        } else {
            let _ = kill_process(first.leader(), signal);
        }
    }

    /// The terminal has sent SIGINT to the job, and not to `exec`.
    pub(super) fn note_ctrl_c(&mut self) {
        if let Some(first) = self.first_group() {
            self.drain.is_requested = true;
            let members = self.members();
            self.claim(&members);
            self.drain.note(first.number(), &members, Signal::INT);
        }
    }

    pub(super) fn kill(&mut self) {
        match &mut self.job {
            Some(job) => {
                self.first_process = FirstProcess::Gone;
                job.kill();
            }
            None => self.early.push(Signal::KILL),
        }
    }

    /// Waits for the readers of the job's output, and ends the rest of the job. After a lost lock it
    /// has until the margin ends. Says which processes remain, if we may not signal them.
    pub(super) async fn end_remaining_processes(&mut self) -> Option<String> {
        let begun = BootInstant::now();
        let grace = begun.saturating_add(LEFTOVER_GRACE);
        let mut kill_at = grace.saturating_add(LEFTOVER_TIMEOUT);
        let mut explain_at = Some(kill_at);
        let mut pause = *LOOK_AGAIN.start();
        loop {
            let look = Instant::now();
            let members = self.members();
            if members.is_empty() {
                return None;
            }
            if let Some(terminal) = &self.terminal {
                terminal.take_back_if_unused();
            }
            let now = BootInstant::now();
            let is_stopping = |it: &Process| self.is_lost || self.drain.is_stopping(it);
            let spared = self.readers.spare(&members, is_stopping, now);
            if now >= grace && self.readers.were_seen() {
                self.terminate_all_but(&spared, &members);
            } else if now >= grace {
                self.terminate_leftovers(&members);
            }
            if spared.len() == members.len() {
                kill_at = now.saturating_add(LEFTOVER_TIMEOUT);
            }
            if members.iter().any(|it| self.drain.is_draining(it)) {
                kill_at = now.saturating_add(LEFTOVER_TIMEOUT);
                if explain_at.take_if(|at| now >= *at).is_some() {
                    explain_wait(&members);
                    for process in self.drain.overlooked(&members) {
                        process.signal(Signal::TERM);
                    }
                }
            }
            if self.is_lost {
                kill_at = kill_at.min(self.overdue().as_of(begun).max(begun));
            }
            if now >= kill_at {
                self.kill_all_but(&spared, &members);
            }
            let has_waited = now >= kill_at.saturating_add(OUT_OF_REACH_TIMEOUT);
            if has_waited && spared.is_empty() && members.iter().any(Process::is_out_of_reach) {
                return Some(format!(
                    "the job has processes of other users, which `exec` may not signal: {}",
                    describe(&members)
                ));
            }
            let for_renewals = (look.elapsed() * REST_PER_LOOK).min(REST_MAX);
            let is_watching_only = now >= grace && !self.is_lost;
            self.rest(if is_watching_only { pause.max(for_renewals) } else { pause }).await;
            pause = (pause * 2).min(*LOOK_AGAIN.end());
        }
    }

    /// Handles events for this long, or until the lock is lost.
    async fn rest(&mut self, length: Duration) {
        let end = Instant::now() + length;
        let was_lost = self.is_lost;
        while self.is_lost == was_lost {
            tokio::select! {
                event = self.next() => {
                    let _ = self.handle(event);
                }
                () = sleep_until(end) => return,
            }
        }
    }

    fn terminate_leftovers(&mut self, members: &[Process]) {
        for group in self.drain.due(members) {
            self.claim(members);
            self.drain.terminated.insert(group);
            self.signal_group(group, members, Signal::TERM);
            if !self.drain.is_requested {
                self.leftovers.extend(members.iter().filter(|it| it.group == group).cloned());
            }
        }
    }

    /// Signals one process after the other, because readers share their group with other leftovers.
    fn terminate_all_but(&mut self, spared: &[Process], members: &[Process]) {
        let groups = self.drain.due(members);
        // A process that is stopping may start others to clean up.
        let stopping = members.iter().filter(|it| self.drain.is_stopping(it));
        let stopping: Vec<i32> = stopping.map(|it| it.id.pid).collect();
        let mut due = members.to_vec();
        due.retain(|it| groups.contains(&it.group) && !spared.contains(it));
        due.retain(|it| !stopping.contains(&it.id.pid) && !stopping.contains(&it.parent));
        if !due.is_empty() {
            self.claim(members);
        }
        for process in due {
            self.drain.note(process.group, std::slice::from_ref(&process), Signal::TERM);
            self.drain.terminated_alone.insert(process.id);
            process.signal(Signal::TERM);
            if !self.drain.is_requested && !self.readers.cut_short.contains(&process) {
                self.leftovers.push(process);
            }
        }
    }

    fn kill_all_but(&mut self, spared: &[Process], members: &[Process]) {
        if spared.is_empty() {
            return self.kill();
        }
        for process in members.iter().filter(|it| !spared.contains(it)) {
            process.signal(Signal::KILL);
        }
    }

    fn members(&self) -> Vec<Process> {
        self.job.as_ref().map(Job::members).unwrap_or_default()
    }

    /// Tells the watchdog too, which has to find the same processes if `exec` is killed.
    fn claim(&mut self, members: &[Process]) {
        for session in self.job.iter_mut().flat_map(|job| job.claim(members)) {
            let _ = self.link.get_ref().send(&Order::Claim(session), &[]);
        }
    }

    fn signal_group(&mut self, group: i32, members: &[Process], signal: Signal) {
        if let Some(job) = &self.job {
            self.drain.note(group, members, signal);
            job.signal_group(group, members, signal);
        }
    }
}

pub(super) fn explain_cut(readers: &[Process]) {
    let detail = format!(
        "the job's output may be incomplete: stopped {}, which had not finished with it; `exec` \
         waits ten minutes at most, and three seconds if a daemon keeps the pipe open",
        describe(readers)
    );
    notice::coded("unfinished", &detail);
}

fn explain_wait(members: &[Process]) {
    // The job may have filled the pipe, and renewals must go on.
    crate::log::STDERR.start();
    let detail =
        format!("keeping the lock until the rest of the job has ended: {}", describe(members));
    notice::plain("waiting", &detail);
}
