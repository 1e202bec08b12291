//! Sleeping until an instant on the clock that runs through a suspend.

use crate::clock::BootInstant;
use crate::{platform, sleepers};
use std::io;
use std::sync::LazyLock;
use std::thread::{self, Thread};
use std::time::Duration;
use tokio::sync::watch;

/// The polling step when no timer descriptor is available.
const STEP_MAX: Duration = Duration::from_millis(100);

/// Linux reports a step of the wall clock at once. This is for systems and sandboxes that do not.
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
                // No descriptor left. Short steps read the right clock often enough.
                tokio::time::sleep(instant.remaining().min(STEP_MAX)).await;
            },
        }
    }
}

/// Changes when the wall clock jumps ahead.
static JUMPS: LazyLock<watch::Sender<()>> = LazyLock::new(watch::Sender::default);

/// One thread checks for the whole process, so that the cost does not grow with the number of locks
/// and does not depend on one runtime.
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

/// May return before `instant`.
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
