//! The prediction of a wait.

use leasehold_gate::Holds;
use std::time::Duration;

fn after(holds_ms: &[u64]) -> Holds<u32> {
    let mut holds = Holds::default();
    holds_ms.iter().for_each(|ms| holds.record(&0, Duration::from_millis(*ms), || true));
    holds
}

fn wait_ms(holds: &Holds<u32>, ahead: usize, held_ms: u64) -> Option<u64> {
    let prediction = holds.predict(&0, ahead, Duration::from_millis(held_ms))?;
    assert!(prediction.at_most >= prediction.wait);
    Some((prediction.wait.as_secs_f64() * 1e3).round() as u64)
}

#[test]
fn a_wait_is_the_holds_ahead_less_what_the_first_has_lasted() {
    let holds = after(&[200; 3]);
    assert_eq!(wait_ms(&holds, 5, 50), Some(950));
    assert_eq!(wait_ms(&holds, 5, 700), Some(800), "an overdue hold may end at any time");
    assert_eq!(wait_ms(&holds, 0, 0), Some(0));
}

#[test]
fn nothing_is_predicted_without_a_history_or_behind_a_stuck_holder() {
    assert_eq!(wait_ms(&after(&[200; 2]), 5, 0), None);
    assert_eq!(wait_ms(&after(&[200; 9]), 5, 1_100), None);
    let stuck_after = [2_000, 2_001].map(|held_ms| wait_ms(&after(&[500; 9]), 5, held_ms));
    assert_eq!(stuck_after, [Some(2_000), None]);
}

#[test]
fn one_long_hold_is_ignored_and_two_are_followed() {
    let fast = [20; 16];
    assert_eq!(wait_ms(&after(&[&fast[..], &[60_000]].concat()), 10, 0), Some(200));
    assert_eq!(wait_ms(&after(&[&fast[..], &[200, 200]].concat()), 10, 0), Some(2_000));
    assert_eq!(wait_ms(&after(&[&[200; 16], &fast[..]].concat()), 10, 0), Some(200));
}

#[test]
fn the_last_sixteen_holds_count() {
    let wait = |fast: usize| wait_ms(&after(&[&[900, 900], &[100; 16][..fast]].concat()), 1, 0);
    assert_eq!([wait(14), wait(15)], [Some(200), Some(100)]);
}

#[test]
fn only_resources_with_waiters_are_followed_and_the_oldest_are_forgotten() {
    let (mut holds, second) = (after(&[200; 2]), Duration::from_secs(1));
    holds.record(&0, second, || false);
    (0..3).for_each(|_| holds.record(&1, second, || false));
    assert!(holds.predict(&0, 1, second).is_some() && holds.predict(&1, 1, second).is_none());
    (2..5_000).for_each(|resource| holds.record(&resource, second, || true));
    assert!(holds.predict(&0, 1, second).is_some());
    (5_000..9_000).for_each(|resource| holds.record(&resource, second, || true));
    assert!(holds.predict(&0, 1, second).is_none());
}

#[test]
fn the_margin_grows_with_the_spread_of_the_holds() {
    let at_most = |holds: &[u64]| {
        let prediction = after(holds).predict(&0, 9, Duration::ZERO).expect("there is a history");
        (prediction.at_most.as_secs_f64() * 1e3).round()
    };
    assert_eq!(at_most(&[200; 6]), 1_890.0);
    assert_eq!(at_most(&[300, 300, 300, 100, 100, 100]), 1_890.0 + 450.0);
}

#[test]
fn uneven_holds_hardly_delay_the_next_permit_of_a_large_pool() {
    let holds = after(&[1_000, 9_000, 2_000, 8_000, 1_000, 9_000]);
    let alone = holds.predict(&0, 1, Duration::from_secs(8)).expect("there is a history");
    assert!(alone.at_most > Duration::from_secs(4), "{alone:?}");
    assert_eq!(alone.among(1), alone);
    assert!(alone.among(24).at_most < Duration::from_millis(500));
}
