//! Sleeps until a [`BootInstant`], a deadline that counts the time of a suspend and any forward
//! jump of the wall clock.
//!
//! `sleepers` provides the timer that runs through a suspend. That timer knows nothing of the wall
//! clock, whose jump may be the only sign that a hypervisor has paused the machine. So one thread
//! watches the wall clock, and after a jump wakes all sleeping tasks, which check their deadlines
//! again.

use crate::clock::BootInstant;
use crate::{platform, sleepers};
use std::io;
use std::sync::LazyLock;
use std::thread::{self, Thread};
use std::time::Duration;
use tokio::sync::watch;

/// The polling step when no timer descriptor is available.
const STEP_MAX: Duration = Duration::from_millis(100);

/// How often the thread checks the wall clock. Linux reports a jump at once, so this interval
/// matters only on systems and in sandboxes that do not.
const JUMP_CHECK: Duration = Duration::from_millis(500);

impl BootInstant {
    /// Resolves once this deadline has passed.
    pub async fn reached(self) {
        sleep_until(self).await;
    }
}

/// Resolves at `instant` or soon after, never before.
///
/// Not `tokio::time::sleep_until`: that counts on `CLOCK_MONOTONIC`, which stands still while the
/// machine sleeps, so it would wake its task hours late after a suspend.
pub(crate) async fn sleep_until(instant: BootInstant) {
    let mut jumps = JUMPS.subscribe();
    CHECKER.iter().for_each(Thread::unpark);
    while !instant.has_passed() {
        tokio::select! {
            _ = jumps.changed() => {}
            waited = wait(instant) => if waited.is_err() {
                // The timer could not be set up, probably for lack of descriptors. Sleep in short
                // steps instead, and read the right clock after each.
                tokio::time::sleep(instant.remaining().min(STEP_MAX)).await;
            },
        }
    }
}

/// Changes when the wall clock jumps ahead.
static JUMPS: LazyLock<watch::Sender<()>> = LazyLock::new(watch::Sender::default);

/// The thread that watches the wall clock. There is one for the whole process, so that the cost
/// does not grow with the number of locks, and no lock depends on another lock's runtime. It is
/// parked while no task sleeps.
static CHECKER: LazyLock<Option<Thread>> = LazyLock::new(|| {
    let since = BootInstant::now();
    let builder = thread::Builder::new().name("leasehold-clock".to_owned());
    let spawned = builder.spawn(move || report_jumps(since)).inspect_err(|error| {
        tracing::warn!(
            %error,
            "could not start the thread that watches the wall clock: a clock jump is only detected \
             at the next renewal"
        );
    });
    Some(spawned.ok()?.thread().clone())
});

fn report_jumps(mut last: BootInstant) {
    loop {
        platform::wait_for_clock_step(JUMP_CHECK);
        while JUMPS.receiver_count() == 0 {
            thread::park();
        }
        let now = BootInstant::now();
        if now.jump_since(last).is_some() {
            JUMPS.send_replace(());
        }
        last = now;
    }
}

/// Sleeps on the shared timer. It may return before `instant`, so the caller must check the clock.
async fn wait(instant: BootInstant) -> io::Result<()> {
    let due = instant.as_of(BootInstant::now()).since_start();
    sleepers::sleep(due).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn it_wakes_after_its_instant_and_not_before() {
        for ahead_ms in [0, 1, 20] {
            let instant = BootInstant::now().saturating_add(Duration::from_millis(ahead_ms));
            sleep_until(instant).await;
            assert!(BootInstant::now() >= instant);
        }
    }

    #[tokio::test]
    async fn the_past_is_over_at_once() {
        sleep_until(BootInstant::from_start(Duration::ZERO)).await;
    }

    #[tokio::test]
    async fn the_end_of_time_never_comes() {
        let never = BootInstant::from_start(Duration::MAX);
        tokio::select! {
            () = sleep_until(never) => panic!("it came"),
            () = sleep_until(BootInstant::now().saturating_add(Duration::from_millis(5))) => {}
        }
    }
}
