//! Polling, for conditions that have no event to block on.

use std::time::{Duration, Instant};

const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(25);

/// Polls until `ask` returns a value. Panics with `what` after `timeout`.
pub fn within<T>(timeout: Duration, what: &str, mut ask: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(found) = ask() {
            return found;
        }
        assert!(start.elapsed() < timeout, "not within {timeout:?}: {what}");
        // Back off, so that short waits end promptly and long ones cost little CPU.
        std::thread::sleep((start.elapsed() / 8).clamp(PAUSE_MIN, PAUSE_MAX));
    }
}

/// Polls until a condition holds, with a generous timeout.
pub fn eventually(what: &str, mut holds: impl FnMut() -> bool) {
    within(Duration::from_secs(20), what, || holds().then_some(()));
}
