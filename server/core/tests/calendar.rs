//! Dates, ages and token floors under wall clocks that step.

use leasehold_core::restore::{JUMP, JUMP_A_MS};
use leasehold_core::{Command, Header, LockTable};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;
const DAY: u64 = 24 * HOUR;
/// In the year 2052, so that a clock which is years behind is still plausible.
const START: u64 = 30_000 * DAY;
const ERRORS: [u64; 5] = [10 * MINUTE, 8 * HOUR, 30 * DAY, 400 * DAY, 1_000 * DAY];

fn table(version: u16) -> LockTable {
    let mut table = LockTable::default();
    table.apply(Header { term: 1, at_ms: START }, &[Command::RaiseCommandVersion { to: version }]);
    table
}

/// Returns the stamp of the start.
fn start_cold(table: &mut LockTable, at_ms: u64) -> u64 {
    let floor = table.token_floor_by_age(at_ms);
    table.apply(Header { term: 1, at_ms }, &[Command::RaiseTokenFloor { floor }]);
    table.at_ms()
}

proptest! {
    #[test]
    fn whatever_the_clock_has_shown_a_new_record_has_its_date(
        offsets in vec((select(&ERRORS[..]), -1..=1_i64), 0..12),
    ) {
        let mut table = table(Command::NEWEST);
        let mut stamps = Vec::new();
        for (nth, (error, sign)) in (0..).zip(offsets) {
            let now_ms = (START + nth * MINUTE).saturating_add_signed(sign * error.cast_signed());
            let stamp = start_cold(&mut table, now_ms);
            stamps.push(stamp);
            let calendar = table.calendar();
            prop_assert_eq!(calendar.date_of(stamp), now_ms);
            prop_assert_eq!(calendar.stamp_of(now_ms), stamp);
            prop_assert!(stamps.is_sorted() && stamps.is_sorted_by_key(|it| calendar.date_of(*it)));
            prop_assert!(table.auto_token_floor(now_ms).is_ok() && !table.needs_stamp(now_ms));
        }
    }

    #[test]
    fn a_clock_that_flaps_pays_for_its_error_once(
        error in select(&ERRORS[..]),
        sign in select(&[-1, 1_i64][..]),
        boots in vec((any::<bool>(), 0..MINUTE), 0..100),
    ) {
        let mut table = table(Command::NEWEST);
        let offset = sign * error.cast_signed();
        let mut true_ms = START;
        for (is_wrong, later_ms) in boots {
            true_ms += later_ms;
            start_cold(&mut table, true_ms.saturating_add_signed(if is_wrong { offset } else { 0 }));
            // So after a clock that was behind, a copy from before still jumps past all tokens.
            let counted_ms = (true_ms - START).saturating_add_signed(offset.max(0));
            prop_assert!(table.last_token().0 <= counted_ms * JUMP_A_MS);
        }
    }
}

#[test]
fn after_a_start_in_the_future_ages_and_floors_hold_until_the_clock_has_caught_up() {
    for error in ERRORS {
        let mut table = table(Command::NEWEST);
        let backup = table.clone();
        let wrong = start_cold(&mut table, START + error);
        assert!(table.needs_stamp(START + 2));
        start_cold(&mut table, START + 2);
        let copy = table.clone();
        let named = table.floor_for_outrun_backups(START + 2);
        assert_eq!(named.is_some(), error * JUMP_A_MS > JUMP);

        let right = start_cold(&mut table, START + 1_000);
        assert!(table.last_token() > copy.last_token(), "tokens jump again");
        assert_eq!(copy.token_floor_by_age(START + 1_000), table.last_token().0);
        for now_ms in (1..=300).map(|percent| START + error / 100 * percent) {
            if table.needs_stamp(now_ms) || now_ms > START + 2 * error {
                start_cold(&mut table, now_ms);
            }
            // In between, the age of the copy looks like the leap of a clock that was behind.
            if !(START + error / 16 * 15..=START + 2 * error).contains(&now_ms) {
                assert!(copy.token_floor_by_age(now_ms) >= table.token_floor_by_age(now_ms));
            }
            let dates = [START, wrong, right].map(|stamp| table.calendar().date_of(stamp));
            assert_eq!(dates, [START, START + 2, START + 1_000]);
            let named = named.filter(|it| now_ms < it.until_ms).map(|it| it.floor);
            let floor = named.or(backup.auto_token_floor(now_ms).ok());
            assert!(floor > Some(table.last_token().0));
        }
        assert_eq!(table.at_ms(), START + 3 * error);
    }
}

#[test]
fn a_clock_that_was_behind_leaves_no_trace() {
    for error in ERRORS.into_iter().chain([START]) {
        let mut table = table(Command::NEWEST);
        start_cold(&mut table, START - error);
        start_cold(&mut table, START - error + MINUTE);
        assert_eq!(start_cold(&mut table, START + MINUTE), START + MINUTE);
        assert!(table.calendar().is_plain());
    }
}

#[test]
fn stamps_stand_still_beside_members_of_an_earlier_release() {
    let mut table = table(Command::SIXTH);
    assert!(!table.needs_stamp(START - DAY));
    start_cold(&mut table, START - DAY);
    assert_eq!(start_cold(&mut table, START - DAY + HOUR), START);
    assert!(table.calendar().is_plain());
}
