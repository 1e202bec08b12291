//! The part of the supervisor (the event loop of `exec`) that signals the job, and waits until all
//! its processes have ended. The *job* is the user's command with all that it starts.
//!
//! The job's *members* are its living processes. When its first process has ended, `exec` must not
//! release the lock while any member remains. There are three kinds:
//!
//! - A *draining* process has received the user's request to stop. It may take as long as it needs.
//! - A *reader* still works on the job's output, like `xz` in `tee >(xz)`. It is *spared* for a
//!   limited time.
//! - Any other is a *leftover*, and gets SIGTERM and later SIGKILL.
//!
//! If the lock is lost, none of them may outlive the lock's *validity*, the time until which this
//! machine can be sure to hold it. `overdue` is the last moment to kill them, shortly before that.
//!
//! A signal can kill a parent whose child is in another session, and the child would then look like
//! a daemon, which is no part of the job. So before such a signal, the supervisor *claims* the
//! sessions of all members, which keeps their processes in the job.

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
/// The time between SIGTERM and SIGKILL for leftover processes.
const LEFTOVER_TIMEOUT: Duration = Duration::from_secs(5);
/// After SIGKILL, how long to wait for processes that we may not signal.
const OUT_OF_REACH_TIMEOUT: Duration = Duration::from_secs(1);
/// The range of the pause between two scans of the process table, which doubles after each scan. We
/// have to poll, because no event reports the exit of a process that is not our child.
const LOOK_AGAIN: RangeInclusive<Duration> = Duration::from_millis(5)..=Duration::from_millis(100);
/// The pause after a scan (a *look*) is at least this many times as long as the scan took. A scan
/// of thousands of processes blocks the thread that also renews the locks, and must leave it time
/// for that.
const REST_PER_LOOK: u32 = 9;
/// The limit of that pause. If `exec` was frozen during a scan, the scan seems very long, and the
/// release would otherwise be delayed by a multiple of that time.
const REST_MAX: Duration = Duration::from_secs(2);

impl Supervisor<'_> {
    /// Forwards a signal to the job, or queues it if the job's process group is not known yet.
    pub(super) fn forward(&mut self, signal: Signal, to: ForwardTo) {
        let Some(first) = self.first_group() else {
            if !self.early.contains(&signal) {
                self.early.push(signal);
            }
            return;
        };
        match signal {
            // `exec` may have been suspended along with the job, for longer than the lock was
            // valid. The job must not run again then.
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
        // Claim sessions only if the signal may end a parent. Otherwise a mere reload would turn a
        // daemon that the job is just starting into a member, and `exec` would kill it later.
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

    /// Records that the user has asked the job to stop with Ctrl-C. The terminal has sent SIGINT
    /// directly to the job's process group, so it did not pass through [`Self::forward`].
    pub(super) fn note_ctrl_c(&mut self) {
        if let Some(first) = self.first_group() {
            self.drain.is_requested = true;
            let members = self.members();
            self.claim(&members);
            self.drain.note(first.number(), &members, Signal::INT);
        }
    }

    /// Kills the whole job, or does so as soon as its process group is known.
    pub(super) fn kill(&mut self) {
        match &mut self.job {
            Some(job) => {
                self.first_process = FirstProcess::Gone;
                job.kill();
            }
            None => self.early.push(Signal::KILL),
        }
    }

    /// Terminates the leftovers, and waits until the job has no members. If processes remain that
    /// we lack the permission to signal, gives up and returns a message that names them.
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
            // While only readers remain or a process drains, the time for SIGKILL keeps moving
            // ahead.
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
            // After the loss of the lock, no member may run past the last moment for a kill.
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

    /// Handles events such as renewals and signals for `length`. Returns early if the lock is lost
    /// meanwhile.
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

    /// Sends SIGTERM to the process groups of the leftovers, once to each.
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

    /// Sends SIGTERM to the leftovers one by one, because a signal to their process group would
    /// also hit the readers in `spared`.
    fn terminate_all_but(&mut self, spared: &[Process], members: &[Process]) {
        let groups = self.drain.due(members);
        // A process that is stopping may start children to clean up, so leave its children alone.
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

    /// Claims the sessions of `members`. Tells the watchdog too, because it has to find the same
    /// processes if `exec` is killed.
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

/// Warns that these readers were stopped before they had finished with the job's output.
pub(super) fn explain_cut(readers: &[Process]) {
    let detail = format!(
        "the job's output may be incomplete: stopped {}, which had not finished with it; `exec` \
         waits ten minutes at most, and three seconds if a daemon keeps the pipe open",
        describe(readers)
    );
    notice::coded("unfinished", &detail);
}

fn explain_wait(members: &[Process]) {
    // Write through a queue from here on. If the job has filled the pipe of standard error, a
    // direct write would block this thread, and with it the renewals.
    crate::log::STDERR.start();
    let detail =
        format!("keeping the lock until the rest of the job has ended: {}", describe(members));
    notice::plain("waiting", &detail);
}
