//! The messages between `exec` and its watchdog.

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
    /// SIGTERM comes `margin` before `until`, and SIGKILL half a margin later. The other half
    /// covers scheduling delay and the kill itself.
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
    /// Start the job with the three descriptors that come along.
    Start {
        /// The job does not start after the SIGTERM time.
        schedule: Schedule,
        /// Whether its group gets the terminal.
        terminal: bool,
        /// The watchdog's pid. The job starts only if this is still its parent.
        watchdog: i32,
    },
    /// The lock was renewed.
    Until(Schedule),
    /// `exec` has claimed this session for the job.
    Claim(i32),
    /// The job has ended, and the watchdog may exit.
    Farewell,
}

/// From the watchdog to `exec`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Report {
    /// The job's process group; its first process has the same number.
    Group(i32),
    /// The last schedule has arrived.
    Acknowledged,
    /// The job's first process was stopped by the signal with this number.
    Stopped(i32),
    Continued,
    /// The watchdog has claimed this session for the job.
    Claim(i32),
    TermSent,
    Killed,
    /// The job's first process has ended.
    Ended {
        /// The exit status, or 128 plus the signal number.
        code: u8,
        /// When the watchdog saw it.
        at: BootInstant,
        /// Whether SIGINT ended it.
        interrupted: bool,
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
