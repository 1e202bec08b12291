//! A timer in the form of a file descriptor, for programs that wait with `poll`. Its clock keeps
//! running while the machine is suspended, so it can watch the end of a lock's validity.

use crate::clock::BootInstant;
use crate::platform::Timer;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, RawFd};

/// A descriptor that becomes readable at an instant, on `CLOCK_BOOTTIME`: at once when the machine
/// wakes up, if the instant passed while it slept. For loops that poll descriptors, with or
/// without a runtime.
///
/// On other systems than Linux each alarm has a thread, which notices a suspend within 50 ms.
#[derive(Debug)]
pub struct Alarm(Timer);

impl Alarm {
    /// Creates an unset, non-blocking, close-on-exec timer. Fails if no descriptor is left.
    pub fn new() -> io::Result<Self> {
        Timer::new().map(Self)
    }

    /// Makes the descriptor readable from `due` on, replacing any earlier setting. `None` switches
    /// the alarm off.
    ///
    /// A forward jump of the wall clock counts as time passed, but does not move an alarm that is
    /// already set. So set it again every [`BootInstant::JUMP_CHECK`].
    pub fn set(&self, due: Option<BootInstant>) -> io::Result<()> {
        let due = due.map(|due| due.as_of(BootInstant::now()).since_start());
        self.0.set(due)
    }

    /// Consumes the alarm's expiry. Succeeds once after the alarm has become due, and otherwise
    /// fails with [`io::ErrorKind::WouldBlock`].
    pub fn ring(&self) -> io::Result<()> {
        rustix::io::read(&self.0, &mut [0; 8])?;
        Ok(())
    }
}

impl AsRawFd for Alarm {
    fn as_raw_fd(&self) -> RawFd {
        self.0.as_fd().as_raw_fd()
    }
}

impl AsFd for Alarm {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn it_rings_once_for_what_it_is_set_to_and_never_for_what_it_was() {
        let alarm = Alarm::new().expect("a descriptor");
        let would_block = |rung: io::Result<()>| {
            rung.is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock)
        };
        assert!(would_block(alarm.ring()));
        // Instant zero must fire the timer and not disarm it.
        alarm.set(Some(BootInstant::from_start(Duration::ZERO))).expect("set");
        alarm.ring().expect("due at once");
        assert!(would_block(alarm.ring()));
        alarm.set(Some(BootInstant::from_start(Duration::ZERO))).expect("set");
        alarm.set(Some(BootInstant::from_start(Duration::MAX))).expect("set");
        assert!(would_block(alarm.ring()));
        alarm.set(Some(BootInstant::from_start(Duration::ZERO))).expect("set");
        alarm.set(None).expect("set");
        assert!(would_block(alarm.ring()));
    }
}
