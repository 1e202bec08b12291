//! The watchdog: a child process of `exec` that ends the job, the user's command, when `exec`
//! cannot.
//!
//! After each renewal of the lock, `exec` sends the watchdog a new *schedule* over a socket, the
//! *link*. The schedule has the times for SIGTERM and SIGKILL, which both lie before the lock can
//! pass to another client.
//!
//! | event | action |
//! | --- | --- |
//! | the link closes without `Farewell`, so `exec` has died | kills the job at once |
//! | no new schedule arrives in time | sends SIGTERM and then SIGKILL, as scheduled |
//!
//! The watchdog has its own process group, so signals to the group of `exec` or of the job miss it.
//! It shares their session, because the job needs the terminal. To be reliable at the deadline, it
//! has one thread and uses no network.
//!
//! It is the parent of the job's first process, and never reaps that process, so that the id of the
//! job's group cannot be reused. It also adopts the job's orphans, and so can find them after
//! `exec` has died.

use super::group::Group;
use super::job::Job;
use super::link::Link;
use super::message::{Order, Progress, Report, Schedule};
use super::process::{self, Process};
use super::{STARTER, WATCHDOG, myself};
use crate::notice;
use leasehold_client::{Alarm, BootInstant};
use nix::sys::signal::{SigSet, Signal as Number};
use nix::sys::signalfd::{SfdFlags, SignalFd};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, WaitIdStatus, WaitOptions, getpid, set_child_subreaper,
    waitid, waitpid,
};
use std::collections::VecDeque;
use std::ffi::OsString;
use std::io;
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::process::CommandExt as _;
use std::process::ExitCode;

pub(crate) fn main(command: &[OsString]) -> ExitCode {
    match guard(command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            notice::plain(
                "local_failure",
                &format!("the watchdog (a process of `leasehold exec`) failed: {error}"),
            );
            ExitCode::FAILURE
        }
    }
}

/// Starts the job when `exec` orders it, and watches it until `exec` has finished or died.
fn guard(command: &[OsString]) -> io::Result<()> {
    SigSet::all().thread_block()?;
    let link = Link::inherited()?;
    let Some((order, descriptors)) = link.receive()? else { return Ok(()) };
    let Order::Start { schedule, .. } = order else {
        return Err(io::Error::other(
            "the first message from `leasehold exec` was not a request to start the job",
        ));
    };
    let mut children = SigSet::empty();
    children.add(Number::SIGCHLD);
    let flags = SfdFlags::SFD_CLOEXEC | SfdFlags::SFD_NONBLOCK;
    let children = SignalFd::with_flags(&children, flags)?;
    let alarm = Alarm::new()?;
    set_child_subreaper(Some(getpid()))?;
    // An enclosing `exec` recognises a watchdog by its process name.
    let _ = std::fs::write("/proc/self/comm", WATCHDOG);
    let (group, starter) = prepare(command)?;
    let mut watchdog = Watchdog {
        link,
        starter,
        children,
        alarm,
        job: Job::new(group, Process::read(getpid().as_raw_pid())),
        schedule,
        term_sent: false,
        killed: false,
        ended: false,
        serves_daemons: false,
        reports: VecDeque::from([Report::Group(group.number())]),
    };
    // `exec` has to know the group before the job can run.
    watchdog.report();
    begin(&watchdog.starter, order, &descriptors)?;
    drop(descriptors);
    let outcome = watchdog.run();
    // Kill on every other exit path, so that nothing runs unguarded.
    if !watchdog.serves_daemons {
        watchdog.job.kill();
    }
    outcome
}

/// Spawns the starter, the process that executes `command` once [`begin`] tells it to. Returns its
/// process group and the link to it.
fn prepare(command: &[OsString]) -> io::Result<(Group, Link)> {
    let (ours, theirs) = Link::pair()?;
    let child = myself(STARTER).arg("--").args(command).stdin(theirs).process_group(0).spawn()?;
    Ok((Group::of(Pid::from_child(&child)), ours))
}

/// Forwards the order to start, with the job's standard streams, to the starter.
fn begin(starter: &Link, order: Order, descriptors: &[OwnedFd]) -> io::Result<()> {
    let descriptors: Vec<_> = descriptors.iter().map(|one| one.as_fd()).collect();
    starter.send(&order, &descriptors)
}

struct Watchdog {
    link: Link,
    /// The link to the starter.
    starter: Link,
    /// Becomes readable at SIGCHLD.
    children: SignalFd,
    /// Becomes readable at the next time of the schedule.
    alarm: Alarm,
    job: Job,
    schedule: Schedule,
    /// Whether the job has been signalled to end. That is final, so later schedules are ignored.
    term_sent: bool,
    killed: bool,
    /// Whether the exit of the job's first process has been seen.
    ended: bool,
    /// Whether `exec` has finished, and said that the remaining members only serve daemons.
    serves_daemons: bool,
    /// The reports for `exec` that have not been sent yet, because the socket was full.
    reports: VecDeque<Report>,
}

impl Watchdog {
    /// Returns when `exec` has finished or died.
    fn run(&mut self) -> io::Result<()> {
        loop {
            self.enforce();
            self.look_at_job();
            self.report();
            self.alarm.set(self.next_step())?;
            self.wait()?;
            // Check the deadlines before reading orders. After a freeze, a deadline may have passed
            // while a new schedule is waiting, and the deadline must win.
            self.enforce();
            if self.handle()? {
                return Ok(());
            }
            if self.children.read_signal()?.is_some() {
                self.reap_orphans();
            }
        }
    }

    /// The time of the next signal to the job, if one is still to come.
    fn next_step(&self) -> Option<BootInstant> {
        match (self.term_sent, self.killed) {
            (false, _) => Some(self.schedule.term()),
            (true, false) => Some(self.schedule.kill()),
            (true, true) => None,
        }
    }

    fn wait(&self) -> io::Result<()> {
        let mut link_events = PollFlags::IN;
        link_events.set(PollFlags::OUT, !self.reports.is_empty());
        let mut descriptors = [
            PollFd::new(&self.link, link_events),
            PollFd::new(&self.children, PollFlags::IN),
            PollFd::new(&self.alarm, PollFlags::IN),
        ];
        // The alarm does not notice a jump of the wall clock, which brings the deadlines closer. So
        // wake up regularly and check.
        let check = Timespec::try_from(BootInstant::JUMP_CHECK).ok();
        match poll(&mut descriptors, check.as_ref()) {
            Ok(_) | Err(rustix::io::Errno::INTR) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Signals the job when a deadline has passed. Uses only the clock, so it is correct right
    /// after a suspend or a freeze.
    fn enforce(&mut self) {
        if self.schedule.kill().has_passed() && !self.killed {
            self.announce(Report::Killed);
            self.job.kill();
            (self.term_sent, self.killed) = (true, true);
        } else if self.schedule.term().has_passed() && !self.term_sent {
            // SIGTERM may end a parent whose child is in another session. Record the job's sessions
            // first, or that child would look like a daemon and escape the SIGKILL.
            let claimed = self.job.claim(&self.job.members());
            self.reports.extend(claimed.into_iter().map(Report::Claim));
            self.announce(Report::TermSent);
            self.job.first.signal(Signal::TERM);
            self.term_sent = true;
        }
    }

    /// Tells `exec` of a signal before it is sent. Otherwise `exec` could find the job's last
    /// processes gone, and think that they had finished. A job that is over loses nothing, so
    /// there is nothing to tell.
    fn announce(&mut self, signal: Report) {
        // No scan may delay the kill that follows a SIGTERM. `exec` has heard of that, if need be.
        if self.term_sent {
            return;
        }
        let is_over = self.ended && self.job.members().is_empty();
        if !is_over {
            self.reports.push_back(signal);
            self.report();
        }
    }

    /// Reaps the adopted processes that have exited. It tries each pid separately, because a wait
    /// for any child could reap the job's first process.
    fn reap_orphans(&self) {
        let others = process::numbers().filter(|pid| *pid != self.job.first.number());
        for pid in others.filter_map(Pid::from_raw) {
            let _ = waitpid(Some(pid), WaitOptions::NOHANG);
        }
    }

    /// Queues a report if the job's first process has exited, or was suspended or continued.
    fn look_at_job(&mut self) {
        if self.ended {
            return;
        }
        let leader = WaitId::Pid(self.job.first.leader());
        let unreaped = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        if let Ok(Some(status)) = waitid(leader, unreaped) {
            self.ended = true;
            self.reports.push_back(Report::Ended {
                code: code(status),
                at: BootInstant::now(),
                interrupted: status.terminating_signal() == Some(Signal::INT.as_raw()),
                has_started: self.has_started(),
            });
            return;
        }
        let leader = WaitId::Pid(self.job.first.leader());
        let paused = WaitIdOptions::STOPPED | WaitIdOptions::CONTINUED | WaitIdOptions::NOHANG;
        if let Ok(Some(status)) = waitid(leader, paused) {
            // Only the latest unsent state matters.
            self.reports.retain(|one| !matches!(one, Report::Stopped(_) | Report::Continued));
            self.reports
                .push_back(status.stopping_signal().map_or(Report::Continued, Report::Stopped));
        }
    }

    /// Whether the job's first process, which has ended, may have executed the command.
    fn has_started(&self) -> bool {
        let mut has_started = false;
        loop {
            match self.starter.try_receive::<Progress>() {
                Ok(Some((progress, _))) => has_started = progress == Progress::Executing,
                Ok(None) => return has_started,
                Err(_) => return true,
            }
        }
    }

    /// Sends as many queued reports as the socket takes without blocking. If the link is closed,
    /// the next read detects that.
    fn report(&mut self) {
        while let Some(report) = self.reports.front() {
            if self.link.send(report, &[]).is_err() {
                return;
            }
            self.reports.pop_front();
        }
    }

    /// Reads the pending orders. Returns true if `exec` has finished or died.
    fn handle(&mut self) -> io::Result<bool> {
        loop {
            match self.link.try_receive() {
                Ok(Some((Order::Until(schedule), _))) if !self.term_sent => {
                    self.schedule = schedule;
                    self.reports.retain(|one| *one != Report::Acknowledged);
                    self.reports.push_back(Report::Acknowledged);
                }
                Ok(Some((Order::Farewell { serves_daemons }, _))) => {
                    self.serves_daemons = serves_daemons;
                    return Ok(true);
                }
                Ok(Some((Order::Claim(session), _))) => self.job.add_session(session),
                Ok(Some(_)) => {}
                Ok(None) => {
                    self.kill_orphaned_job();
                    return Ok(true);
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(false),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Kills the job after `exec` has died. The message comes second, because writing it can block.
    fn kill_orphaned_job(&mut self) {
        self.job.kill();
        notice::coded(
            "lost",
            "`leasehold exec` died, so its watchdog killed the job's remaining \
             processes",
        );
    }
}

/// The exit code as a shell reports it.
fn code(status: WaitIdStatus) -> u8 {
    let code = status.exit_status().or_else(|| status.terminating_signal().map(|it| 128 + it));
    code.and_then(|code| u8::try_from(code).ok()).unwrap_or(u8::MAX)
}
