//! The code that differs between operating systems: a clock that keeps running while the machine is
//! suspended, and timers on that clock. `--cfg leasehold_portable` makes Linux use the code for
//! other systems, so that it can be tested there.

#[cfg(all(target_os = "linux", not(leasehold_portable)))]
mod linux;
#[cfg(any(not(target_os = "linux"), leasehold_portable, test))]
mod portable;

#[cfg(all(target_os = "linux", not(leasehold_portable)))]
pub(crate) use linux::{CLOCK, Timer, wait_for_clock_step};
#[cfg(any(not(target_os = "linux"), leasehold_portable))]
pub(crate) use {
    portable::{CLOCK, Timer},
    std::thread::sleep as wait_for_clock_step,
};

use rustix::time::{ClockId, clock_gettime};
use std::time::Duration;

/// The time since the machine started, suspends included.
pub(crate) fn boottime() -> Duration {
    read_clock(CLOCK)
}

fn read_clock(clock: ClockId) -> Duration {
    clock_gettime(clock).try_into().unwrap_or_default()
}
