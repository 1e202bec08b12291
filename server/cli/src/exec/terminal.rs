//! Job control: makes the job and the pipeline of `exec` look like one job to the shell.
//!
//! They are two process groups, and a terminal has one foreground group. The kernel stops a
//! background group that uses the terminal; `exec` then gives it the terminal and continues it.
//! Ctrl-C and Ctrl-Z reach the foreground group only, so `exec` repeats them for the other one.

use super::group::Group;
use super::signals::{self, Caught, Target};
use rustix::fs::{Mode, OFlags, open};
use rustix::process::{Pid, Signal, getpgrp, kill_current_process_group};
use rustix::termios::{isatty, tcgetpgrp, tcsetpgrp};
use std::io;
use std::os::fd::{AsFd, OwnedFd};

/// The exit code of a job that SIGINT ended.
const INTERRUPTED: u8 = 130;

/// The controlling terminal. Changing its foreground group needs SIGTTOU blocked or ignored.
#[derive(Debug)]
pub(crate) struct Terminal {
    device: OwnedFd,
    own_group: Pid,
    /// Input and output are both the terminal, so no pipeline competes with the job for it.
    alone: bool,
    /// A stop signal was passed on: `exec` stops when the job does.
    stopping: bool,
    /// The last SIGINT that was passed on.
    interrupt: Option<Caught>,
}

impl Terminal {
    /// None without a controlling terminal, as under cron.
    pub(crate) fn open() -> Option<Self> {
        // A group outside this PID namespace is 0, and could not get the terminal back.
        let own_group = Pid::from_raw(nix::unistd::getpgrp().as_raw())?;
        let flags = OFlags::RDONLY | OFlags::CLOEXEC | OFlags::NONBLOCK;
        let input = || io::stdin().as_fd().try_clone_to_owned().ok();
        let device = open("/dev/tty", flags, Mode::empty()).ok().or_else(input)?;
        tcgetpgrp(&device).ok()?;
        let alone = tcgetpgrp(io::stdin()).is_ok() && isatty(io::stdout());
        Some(Self { device, own_group, alone, stopping: false, interrupt: None })
    }

    /// Whether the job gets the terminal before it asks for it.
    pub(crate) fn goes_to_job(&self) -> bool {
        self.alone && self.is_ours()
    }

    /// `exec` got a signal. Returns the signal for the job, if there is one.
    pub(crate) fn pass_on(&mut self, caught: Caught, job: Option<Group>) -> Option<Signal> {
        match caught.signal {
            // Another process of the pipeline wants the terminal.
            Signal::TTIN | Signal::TTOU if self.is_ours() || self.is_the_jobs() => {
                self.give_to(self.own_group);
                let _ = kill_current_process_group(Signal::CONT);
                return None;
            }
            Signal::TSTP | Signal::TTIN | Signal::TTOU => {
                self.stopping = true;
                return Some(Signal::TSTP);
            }
            Signal::CONT => self.resume(job),
            Signal::INT => self.interrupt = Some(caught),
            _ => {}
        }
        Some(caught.signal)
    }

    /// The job was stopped by `signal`. Stops `exec` too where the shell should get its prompt.
    /// Returns whether to continue the job now.
    pub(crate) fn job_stopped(&mut self, signal: Signal, job: Group) -> bool {
        let wants_terminal = matches!(signal, Signal::TTIN | Signal::TTOU);
        if signals::is_pending(Signal::CONT) {
            // The stop is already over, and a stop signal now would discard that SIGCONT.
            return false;
        } else if self.is_the_jobs() && !wants_terminal {
            self.give_to(self.own_group);
            signals::raise(Signal::TSTP, Target::Pipeline);
            if signal == Signal::STOP {
                // SIGSTOP holds even where there is no shell.
                return false;
            }
        } else if self.stopping {
            signals::raise(Signal::TSTP, Target::Exec);
        } else if !wants_terminal {
            return false;
        } else if self.is_ours() || self.is_the_jobs() {
            self.give_to(job.leader());
            return true;
        } else {
            signals::raise(signal, Target::Pipeline);
            return false;
        }
        // Without a shell (`ssh -t`, a container) the kernel drops Ctrl-Z, and no SIGCONT follows.
        let dropped = !signals::is_pending(Signal::CONT);
        if dropped {
            self.resume(Some(job));
        }
        dropped
    }

    /// If Ctrl-C ended the job: who has to die of SIGINT too, so that a script or loop ends.
    pub(crate) fn interrupt_target(&self, code: u8, interrupted: bool) -> Option<Target> {
        match self.interrupt {
            Some(caught) => (caught.from_terminal && code == INTERRUPTED).then_some(Target::Exec),
            None => (interrupted && self.is_the_jobs()).then_some(Target::Pipeline),
        }
    }

    /// Takes the terminal back from a job that has ended, but not from the shell after `bg`.
    pub(crate) fn take_back(&self) {
        let abandoned = || self.foreground().is_some_and(|group| !group.is_alive());
        if self.is_the_jobs() || (self.alone && abandoned()) {
            self.give_to(self.own_group);
        }
    }

    /// Lets Ctrl-C reach `exec` while other process groups of the job still drain.
    pub(crate) fn take_back_if_unused(&self) {
        if self.foreground().is_some_and(|group| !group.is_alive()) {
            self.take_back();
        }
    }

    fn resume(&mut self, job: Option<Group>) {
        self.stopping = false;
        if let Some(job) = job.filter(|_| self.goes_to_job()) {
            self.give_to(job.leader());
        }
    }

    fn foreground(&self) -> Option<Group> {
        tcgetpgrp(&self.device).ok().map(Group::of)
    }

    fn is_ours(&self) -> bool {
        self.foreground() == Some(Group::of(self.own_group))
    }

    /// The job may have handed it on, as a shell or another `exec` does.
    fn is_the_jobs(&self) -> bool {
        self.foreground().is_some_and(Group::descends_from_us)
    }

    fn give_to(&self, group: Pid) {
        let _ = tcsetpgrp(&self.device, group);
    }
}

/// Suspends an `exec` that has no job yet. Returns when it is continued.
pub(crate) fn stop() {
    let signal = if Terminal::open().is_some() { Signal::TSTP } else { Signal::STOP };
    signals::raise(signal, Target::Exec);
}

/// Ignores errors, because the terminal may be gone.
pub(crate) fn give_to_own_group(terminal: &impl AsFd) {
    let _ = tcsetpgrp(terminal, getpgrp());
}
