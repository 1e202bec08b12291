//! Turns the stamps of records into dates and ages, by the [`Calendar`] of the applied state.
//!
//! A stamp only orders records. Whatever is shown, or is compared with the wall clock, goes through here.
//! A process has one calendar, as it has one wall clock, so that a reader needs no lock of the table.

use super::wall_clock_ms;
use leasehold_core::{Calendar, LockTable};
use parking_lot::RwLock;

/// The calendar and the newest stamp; `None` while stamps and dates are the same.
static APPLIED: RwLock<Option<(Calendar, u64)>> = RwLock::new(None);

/// Takes the calendar of a state that has just changed.
pub(crate) fn publish(table: &LockTable) {
    let applied = (!table.calendar().is_plain()).then(|| (table.calendar(), table.at_ms()));
    if *APPLIED.read() != applied {
        *APPLIED.write() = applied;
    }
}

/// The calendar that the next entry will leave. A renewal writes none, and must not find every grant as
/// old as the leap of a corrected clock.
fn calendar() -> Calendar {
    let Some((calendar, newest_ms)) = *APPLIED.read() else { return Calendar::default() };
    calendar.at(newest_ms, wall_clock_ms())
}

/// The time on the wall clock at which a record with this stamp was made.
#[must_use]
pub fn date_of(stamp_ms: u64) -> u64 {
    calendar().date_of(stamp_ms)
}

/// The last stamp up to this time on the wall clock.
#[must_use]
pub fn stamp_of(date_ms: u64) -> u64 {
    calendar().stamp_of(date_ms)
}
