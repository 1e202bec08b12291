//! The watchdog: a process that ends the job when `exec` cannot.
//!
//! | event | action |
//! | --- | --- |
//! | `exec` died: the link closes without `Farewell` | kills the job at once |
//! | no renewal arrived in time | SIGTERM, then SIGKILL, both before the validity ends |
//!
//! It has its own process group, so signals to `exec` or to the job miss it. It shares their
//! session, because the job needs the terminal. It is the job's parent and does not reap it (see
//! [`super::group`]). It adopts the job's orphans, and so finds them after the death of `exec`. To be
//! reliable at the deadline, it has one thread and uses no network.

use super::group::Group;
use super::job::Job;
use super::link::Link;
use super::message::{Order, Report, Schedule};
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
    if process::is_visible() {
        set_child_subreaper(Some(getpid()))?;
        // An enclosing `exec` knows a watchdog by its name.
        let _ = std::fs::write("/proc/self/comm", WATCHDOG);
    }
    let (group, starter) = prepare(command)?;
    let mut watchdog = Watchdog {
        link,
        children,
        alarm,
        job: Job::new(group, Process::read(getpid().as_raw_pid())),
        schedule,
        term_sent: false,
        killed: false,
        ended: false,
        reports: VecDeque::from([Report::Group(group.number())]),
    };
    // `exec` has to know the group before the job can run.
    watchdog.report();
    begin(&starter, order, &descriptors)?;
    drop((starter, descriptors));
    let outcome = watchdog.run();
    // Kill on every exit path, so that nothing runs unguarded.
    watchdog.job.kill();
    outcome
}

/// Starts the process that becomes the job once it gets its descriptors.
fn prepare(command: &[OsString]) -> io::Result<(Group, Link)> {
    let (ours, theirs) = Link::pair()?;
    let child = myself(STARTER).arg("--").args(command).stdin(theirs).process_group(0).spawn()?;
    Ok((Group::of(Pid::from_child(&child)), ours))
}

fn begin(starter: &Link, order: Order, descriptors: &[OwnedFd]) -> io::Result<()> {
    let descriptors: Vec<_> = descriptors.iter().map(|one| one.as_fd()).collect();
    starter.send(&order, &descriptors)
}

struct Watchdog {
    link: Link,
    children: SignalFd,
    alarm: Alarm,
    job: Job,
    schedule: Schedule,
    /// Once set, later schedules are ignored.
    term_sent: bool,
    killed: bool,
    ended: bool,
    /// Reports that did not fit into the socket yet.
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
            // Deadlines first: after a freeze, a deadline and an order may be ready together.
            self.enforce();
            if self.handle()? {
                return Ok(());
            }
            if self.children.read_signal()?.is_some() {
                self.reap_orphans();
            }
        }
    }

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
        // The alarm does not notice a jump of the wall clock.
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
            self.job.kill();
            (self.term_sent, self.killed) = (true, true);
            self.reports.push_back(Report::Killed);
        } else if self.schedule.term().has_passed() && !self.term_sent {
            let claimed = self.job.claim(&self.job.members());
            self.reports.extend(claimed.into_iter().map(Report::Claim));
            self.job.first.signal(Signal::TERM);
            self.term_sent = true;
            self.reports.push_back(Report::TermSent);
        }
    }

    /// Asks for each process by its number, because a wait for any child would reap the first process.
    fn reap_orphans(&self) {
        let others = process::numbers().filter(|pid| *pid != self.job.first.number());
        for pid in others.filter_map(Pid::from_raw) {
            let _ = waitpid(Some(pid), WaitOptions::NOHANG);
        }
    }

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

    /// Sends without blocking. The next read detects a closed link.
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
                Ok(Some((Order::Farewell, _))) => return Ok(true),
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

    /// Kills before doing anything else.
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
