//! Converts between the stamps of records and dates on the wall clock.
//!
//! A *stamp* is a timestamp that never falls, and so keeps the records in order. It equals the
//! record's *date* unless a leader's clock was set back. The lock table's [`Calendar`] remembers
//! those set-backs. Every stamp that is shown, or compared with the wall clock, must be converted
//! here.
//!
//! The process keeps a copy of the calendar in a static, so that a reader need not lock the table.

use super::wall_clock_ms;
use leasehold_core::{Calendar, LockTable};
use parking_lot::RwLock;

/// The calendar and the newest stamp; `None` while stamps and dates are the same.
static APPLIED: RwLock<Option<(Calendar, u64)>> = RwLock::new(None);

/// Updates the copy of the calendar. Call this whenever the table has changed.
pub(crate) fn publish(table: &LockTable) {
    let applied = (!table.calendar().is_plain()).then(|| (table.calendar(), table.at_ms()));
    if *APPLIED.read() != applied {
        *APPLIED.write() = applied;
    }
}

/// The calendar as it would be if a log entry were applied now.
///
/// The table learns that the wall clock was corrected only from its next log entry. That may be
/// long in coming, because renewals write none. Until then, the table's own calendar would make
/// every grant's age wrong by the size of the correction.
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
