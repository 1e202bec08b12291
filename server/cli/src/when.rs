//! Formats points in time for people, relative to this machine's clock.

use crate::duration::{human, ms};
use leasehold_wire::api::Time;
use std::time::SystemTime;

/// The current time by this machine's wall clock.
#[must_use]
pub fn now() -> Time {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Time(ms(since))
}

/// A relative time, such as `12s ago`. A time less than 5 s in the future is put down to clock skew
/// between this machine and the service, and prints as `now`.
pub(crate) fn ago(time: Time) -> String {
    let now = now().0;
    match now.checked_sub(time.0) {
        Some(past) => format!("{} ago", human(past)),
        None if time.0 - now < 5_000 => "now".to_owned(),
        None => format!("in {}", human(time.0 - now)),
    }
}

/// The relative and the absolute time: `12s ago (2026-01-31T00:00:00.000Z)`.
pub(crate) fn both(time: Time) -> String {
    format!("{} ({time})", ago(time))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_shown_relative_to_now() {
        let now = now();
        assert!(ago(Time(now.0 - 3_600_000)).starts_with("1h"));
        assert!(ago(Time(now.0 + 3_700_000)).starts_with("in 1h"));
        assert_eq!(ago(Time(now.0 + 3_000)), "now");
        assert!(both(Time(0)).ends_with("(1970-01-01T00:00:00.000Z)"));
    }
}
