//! The messages between the processes of `exec`.
//!
//! `exec` renews the lock. Its child, the *watchdog*, stops the job (the user's command) when the
//! renewals cease. The watchdog's child, the *starter*, waits for the order to start and then
//! becomes the job's first process.
//!
//! Both `exec` and the watchdog may have to find all processes of the job. So each tells the other
//! when it *claims* a session, which means that it counts the job's descendants in that session as
//! part of the job and not as daemons.

use leasehold_client::BootInstant;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// When the job gets SIGTERM and SIGKILL, unless a later schedule replaces this one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Schedule {
    term: BootInstant,
    kill: BootInstant,
}

impl Schedule {
    /// The schedule for a lock that is valid until `until`. SIGTERM comes `margin` before that
    /// instant, and SIGKILL half a margin later. The other half of the margin covers scheduling
    /// delay and the kill itself.
    pub(crate) fn new(until: BootInstant, margin: Duration) -> Self {
        let term = until.saturating_sub(margin);
        let kill = until.saturating_sub(margin / 2);
        Self { term, kill }
    }

    pub(crate) fn term(self) -> BootInstant {
        self.term
    }

    pub(crate) fn kill(self) -> BootInstant {
        self.kill
    }
}

/// From `exec` to the watchdog, which forwards `Start` to the starter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Order {
    /// Start the job. Its standard input, output and error come with this message.
    Start {
        /// The first schedule. The job is not started if the time for SIGTERM has passed.
        schedule: Schedule,
        /// Whether the job's process group becomes the terminal's foreground group.
        terminal: bool,
        /// The watchdog's pid. The starter runs the job only if this is still its parent.
        watchdog: i32,
    },
    /// The lock was renewed, and this schedule replaces the previous one.
    Until(Schedule),
    /// `exec` has claimed this session for the job.
    Claim(i32),
    /// The job has ended, and the watchdog may exit.
    Farewell {
        /// Whether processes remain that serve a daemon, and must not be killed.
        serves_daemons: bool,
    },
}

/// From the starter to the watchdog. The command may have run only if the last of these is
/// `Executing`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Progress {
    /// The starter is about to execute the command.
    Executing,
    /// The kernel has refused to execute it.
    Refused,
}

/// From the watchdog to `exec`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Report {
    /// The job's process group; its first process has the same number.
    Group(i32),
    /// The watchdog has received the latest [`Order::Until`], and so is not frozen.
    Acknowledged,
    /// The job's first process was suspended by the signal with this number.
    Stopped(i32),
    /// The job's first process runs again after a suspension.
    Continued,
    /// The watchdog has claimed this session for the job.
    Claim(i32),
    /// The schedule's time for SIGTERM has come, and the job's process group gets that signal.
    TermSent,
    /// The schedule's time for SIGKILL has come, and the whole job is killed.
    Killed,
    /// The job's first process has ended.
    Ended {
        /// The exit status, or 128 plus the signal number.
        code: u8,
        /// When the watchdog saw the exit.
        at: BootInstant,
        /// Whether SIGINT killed the process.
        interrupted: bool,
        /// Whether the process may have executed the command. The exit code cannot tell, because a
        /// command can exit with 127 too.
        has_started: bool,
    },
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schedule_ends_before_the_validity_does() {
        let until = BootInstant::from_start(Duration::from_secs(100));
        let schedule = Schedule::new(until, Duration::from_secs(2));
        assert_eq!(schedule.term(), BootInstant::from_start(Duration::from_secs(98)));
        assert_eq!(schedule.kill(), BootInstant::from_start(Duration::from_secs(99)));
        let early = Schedule::new(BootInstant::from_start(Duration::ZERO), Duration::from_secs(2));
        assert_eq!(early.term(), BootInstant::from_start(Duration::ZERO));
    }
}
