//! Timers on `CLOCK_BOOTTIME`, the clock that keeps running while the machine is suspended. Linux
//! provides them as `timerfd` descriptors.

use rustix::event::{PollFd, PollFlags, poll};
use rustix::time::{
    ClockId, Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
    timerfd_settime,
};
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::time::Duration;

pub(crate) const CLOCK: ClockId = ClockId::Boottime;

/// A non-blocking descriptor that becomes readable when the timer is due, until it is read or set
/// again.
#[derive(Debug)]
pub(crate) struct Timer(OwnedFd);

impl Timer {
    pub(crate) fn new() -> io::Result<Self> {
        let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
        Ok(Self(timerfd_create(TimerfdClockId::Boottime, flags)?))
    }

    /// Sets the timer to `due`, which counts from the start of the machine. `None` disarms it.
    pub(crate) fn set(&self, due: Option<Duration>) -> io::Result<()> {
        let never = Timespec { tv_sec: 0, tv_nsec: 0 };
        let setting = Itimerspec { it_interval: never, it_value: due.map_or(never, timespec) };
        timerfd_settime(&self.0, TimerfdTimerFlags::ABSTIME, &setting)?;
        Ok(())
    }
}

impl AsFd for Timer {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Converts a time for `timerfd_settime`. Zero becomes 1 ns, because zero would disarm the timer
/// instead of firing it at once.
fn timespec(due: Duration) -> Timespec {
    let due = due.max(Duration::from_nanos(1));
    Timespec {
        tv_sec: i64::try_from(due.as_secs()).unwrap_or(i64::MAX),
        tv_nsec: due.subsec_nanos().into(),
    }
}

/// Blocks until the wall clock is stepped, or for `limit` at most. With `CANCEL_ON_SET`, the kernel
/// makes the timer readable at such a step.
pub(crate) fn wait_for_clock_step(limit: Duration) {
    let wait = || {
        let timer = timerfd_create(TimerfdClockId::Realtime, TimerfdFlags::CLOEXEC)?;
        let due = super::read_clock(ClockId::Realtime) + limit;
        let setting = Itimerspec { it_interval: Timespec::default(), it_value: timespec(due) };
        let flags = TimerfdTimerFlags::ABSTIME | TimerfdTimerFlags::CANCEL_ON_SET;
        timerfd_settime(&timer, flags, &setting)?;
        poll(&mut [PollFd::new(&timer, PollFlags::IN)], Some(&timespec(limit)))
    };
    if wait().is_err() {
        std::thread::sleep(limit);
    }
}
