//! [`BootInstant`], the clock on which the validity of a lock is counted.
//!
//! If this clock missed any time, a holder would still believe in a lock that the service has
//! already given to another client. So it counts the time of a suspend, and also any forward *jump*
//! (step) of the wall clock.

use crate::platform::boottime;
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::hash::{Hash, Hasher};
use std::time::{Duration, SystemTime};

/// `now` reads two clocks. If that takes longer than this, the thread was interrupted between them,
/// and the gap would look like a jump of the wall clock. So `now` reads them again.
const READING_MAX: Duration = Duration::from_millis(1);
/// How often `now` tries to read both clocks without an interruption.
const READINGS_MAX: usize = 8;
/// A smaller change in the difference between the two clocks counts as noise. The safety margin of
/// 20 ms that the service takes off every validity covers it.
const JUMP_MIN: Duration = Duration::from_millis(10);

/// An instant on `CLOCK_BOOTTIME`: time since the machine started, suspends included. On macOS,
/// `CLOCK_MONOTONIC` is that clock.
///
/// [`std::time::Instant`] stands still while the machine sleeps, and a holder that counts on it
/// wakes up believing in a lock that somebody else has had for hours.
///
/// `CLOCK_BOOTTIME` itself can stand still while a hypervisor pauses the machine. The only trace
/// is a wall clock that is stepped forward afterwards. So an instant remembers the wall clock too,
/// and [`remaining`](Self::remaining), [`has_passed`](Self::has_passed) and
/// [`reached`](Self::reached) count such a jump as time passed. Use them for deadlines: comparisons
/// and differences use `CLOCK_BOOTTIME` alone.
///
/// A serialized instant is meaningful to other processes of the same machine until it reboots.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub struct BootInstant {
    boot: Duration,
    /// The wall clock minus `CLOCK_BOOTTIME` at the reading. Slewing moves both clocks alike, so
    /// only a step changes this.
    wall_offset_us: Option<i64>,
}

impl BootInstant {
    /// How often a process that sleeps until a deadline checks the wall clock for a jump.
    pub const JUMP_CHECK: Duration = Duration::from_millis(50);

    /// The present instant.
    #[must_use]
    pub fn now() -> Self {
        let mut now = Self::from_start(boottime());
        for _ in 0..READINGS_MAX {
            let before = now.boot;
            let wall = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
            let boot = boottime();
            now = Self { boot, wall_offset_us: Some(micros(wall) - micros(boot)) };
            if boot.saturating_sub(before) <= READING_MAX {
                break;
            }
        }
        now
    }

    /// The instant that lies `since` after the start of the machine, for tests and tables. It has
    /// no wall clock reading, so no jump affects it.
    #[must_use]
    pub const fn from_start(since: Duration) -> Self {
        Self { boot: since, wall_offset_us: None }
    }

    /// The time from the start of the machine to this instant.
    #[must_use]
    pub const fn since_start(self) -> Duration {
        self.boot
    }

    /// The time from `earlier` to this instant, or zero if `earlier` is later.
    #[must_use]
    pub const fn saturating_since(self, earlier: Self) -> Duration {
        self.boot.saturating_sub(earlier.boot)
    }

    /// Adds a span, saturating at the largest instant.
    #[must_use]
    pub const fn saturating_add(self, span: Duration) -> Self {
        Self { boot: self.boot.saturating_add(span), ..self }
    }

    /// Subtracts a span, saturating at boot.
    #[must_use]
    pub const fn saturating_sub(self, span: Duration) -> Self {
        Self { boot: self.boot.saturating_sub(span), ..self }
    }

    /// How far the wall clock jumped ahead between the clock readings from which `earlier` and this
    /// instant were derived. `None` if it did not, or by less than 10 ms.
    #[must_use]
    pub fn jump_since(self, earlier: Self) -> Option<Duration> {
        let jump = self.wall_offset_us?.saturating_sub(earlier.wall_offset_us?);
        Some(Duration::from_micros(jump.try_into().ok()?)).filter(|jump| *jump >= JUMP_MIN)
    }

    /// This deadline, corrected at `now`. If the wall clock has jumped ahead since the deadline was
    /// set, the result is earlier by that jump. It is never later.
    #[must_use]
    pub fn as_of(self, now: Self) -> Self {
        let moved = |jump| Self { boot: self.boot.saturating_sub(jump), ..now };
        now.jump_since(self).map_or(self, moved)
    }

    /// The time left until this deadline.
    #[must_use]
    pub fn remaining(self) -> Duration {
        let now = Self::now();
        self.as_of(now).saturating_since(now)
    }

    /// Whether no time is left until this deadline.
    #[must_use]
    pub fn has_passed(self) -> bool {
        self.remaining().is_zero()
    }
}

impl PartialEq for BootInstant {
    fn eq(&self, other: &Self) -> bool {
        self.boot == other.boot
    }
}

impl Eq for BootInstant {}

impl PartialOrd for BootInstant {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for BootInstant {
    fn cmp(&self, other: &Self) -> Ordering {
        self.boot.cmp(&other.boot)
    }
}

impl Hash for BootInstant {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.boot.hash(state);
    }
}

fn micros(span: Duration) -> i64 {
    i64::try_from(span.as_micros()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::validity::{State, Validity};

    const TEN: Duration = Duration::from_secs(10);

    /// A reading at `boot` seconds, with a wall clock that was stepped by `step` seconds.
    fn reading(boot: u64, step: i64) -> BootInstant {
        BootInstant { boot: Duration::from_secs(boot), wall_offset_us: Some(step * 1_000_000) }
    }

    #[test]
    fn a_jump_ahead_counts_as_time_passed_and_a_jump_back_adds_none() {
        let validity = Validity::new(reading(100, 0), TEN);
        for (step, left) in [(0, 9), (4, 5), (9, 0), (86_400, 0), (-3_600, 9)] {
            let now = reading(101, step);
            assert_eq!(validity.remaining(now), Duration::from_secs(left), "{step}");
            assert_eq!(validity.state(now) == State::Lost, left == 0, "{step}");
        }
    }

    #[test]
    fn a_jump_counts_once_and_only_for_requests_sent_before_it() {
        let mut validity = Validity::new(reading(100, 0), TEN);
        let now = reading(102, 4);
        validity.confirm(now, reading(101, 0), TEN);
        assert_eq!(validity.remaining(now), Duration::from_secs(5));
        validity.confirm(now, now, TEN);
        assert_eq!(validity.remaining(now), TEN);
        let late = reading(103, 60);
        validity.confirm(late, late, TEN);
        assert_eq!(validity.state(reading(104, 0)), State::Lost, "lost is final");
    }

    #[test]
    fn it_goes_forward_and_never_wraps() {
        let first = BootInstant::now();
        assert!(BootInstant::now() >= first);
        assert!(first.since_start() > Duration::ZERO);
        let end = first.saturating_add(Duration::MAX);
        assert_eq!(end, BootInstant::from_start(Duration::MAX));
        assert_eq!(first.saturating_since(end), Duration::ZERO);
        assert_eq!(first.saturating_sub(Duration::MAX), BootInstant::from_start(Duration::ZERO));
    }
}
