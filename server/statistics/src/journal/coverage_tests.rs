//! Gaps and outages of small records.

use super::coverage::{Coverage, End, Role, Run, Span};
use super::pace::Pace;

/// All times are in seconds.
fn span(node: u64, started: u64, from: u64, to: u64, role: Role) -> Span {
    let run = Run { node, started_ms: started * 1_000 };
    Span { run, from_ms: from * 1_000, to_ms: to * 1_000, role, end: None, pace: Pace::Unmarked }
}

fn of(spans: &[Span]) -> Coverage {
    let mut coverage = Coverage::default();
    spans.iter().for_each(|span| coverage.add(*span));
    coverage
}

/// The run of the last span is live.
fn gaps(spans: &[Span]) -> Vec<(u64, u64, Option<u64>, bool)> {
    let gaps = of(spans).gaps(&[spans[spans.len() - 1].run], 900_000);
    gaps.iter().map(|it| (it.from.0 / 1_000, it.to.0 / 1_000, it.node, it.leader)).collect()
}

fn outages(spans: &[Span]) -> Vec<(u64, u64)> {
    let gaps = of(spans).gaps(&[spans[spans.len() - 1].run], 900_000);
    let outages = of(spans).outages(&gaps, 900_000);
    outages.iter().map(|time| (time.start / 1_000, time.end / 1_000)).collect()
}

#[test]
fn a_crash_loses_its_minute_or_less() {
    let crashed = span(1, 0, 0, 120, Role::Leader);
    let follows = span(2, 0, 0, 135, Role::FollowerOf(1));
    let leads = span(2, 0, 135, 900, Role::Leader);
    assert_eq!(gaps(&[crashed, follows, leads]), [(120, 135, Some(1), true)]);

    let crashed = Span { role: Role::FollowerOf(2), ..crashed };
    let leads = span(2, 0, 0, 900, Role::Leader);
    assert_eq!(gaps(&[crashed, leads]), [(120, 183, Some(1), false)]);
}

#[test]
fn a_crash_of_a_node_in_use_loses_8_s_and_the_rest_is_an_outage() {
    let crashed = Span { pace: Pace::Busy, ..span(1, 0, 0, 120, Role::Leader) };
    let back = span(1, 168, 168, 900, Role::Leader);
    assert_eq!(gaps(&[crashed, back]), [(120, 128, Some(1), true)]);
    assert_eq!(outages(&[crashed, back]), [(128, 168)]);
}

#[test]
fn a_leader_that_crashes_before_its_role_is_saved_is_known_by_its_followers() {
    let crashed = span(2, 0, 0, 120, Role::FollowerOf(1));
    let led = span(1, 0, 0, 120, Role::Leader);
    let follows = span(1, 0, 120, 122, Role::FollowerOf(2));
    let leads = span(1, 0, 122, 900, Role::Leader);
    assert_eq!(gaps(&[crashed, led, follows, leads]), [(120, 183, Some(2), true)]);
}

#[test]
fn a_thawed_follower_of_a_leader_that_has_stepped_down_hides_no_outage() {
    let spans = [
        span(3, 0, 0, 22, Role::FollowerOf(2)),
        span(3, 0, 22, 25, Role::Leaderless),
        span(3, 0, 25, 900, Role::FollowerOf(2)),
        span(2, 0, 0, 24, Role::Leader),
        span(2, 0, 24, 27, Role::Leaderless),
        span(2, 0, 27, 900, Role::Leader),
    ];
    assert_eq!(outages(&spans), [(24, 27)]);
}

#[test]
fn the_time_that_a_clock_skips_is_unknown() {
    let behind = Span { end: Some(End::ClockSet), ..span(1, 0, 0, 2, Role::Leaderless) };
    let right = span(1, 600, 600, 900, Role::Leader);
    assert_eq!(gaps(&[behind, right]), [(2, 600, None, true)]);
    assert_eq!(outages(&[Span { role: Role::Leader, ..behind }, right]), []);
}

#[test]
fn the_time_under_a_leader_without_a_record_is_unknown() {
    let stopped = Span { end: Some(End::Shutdown), ..span(3, 0, 0, 400, Role::FollowerOf(1)) };
    let follows = span(2, 0, 0, 600, Role::FollowerOf(1));
    let leads = span(2, 0, 600, 900, Role::Leader);
    assert_eq!(gaps(&[stopped, follows, leads]), [(0, 600, Some(1), true)]);
    assert_eq!(gaps(&[Span { role: Role::Leaderless, ..follows }, leads]), []);
}

#[test]
fn the_time_in_which_no_node_ran_is_an_outage_and_an_unrecorded_time_is_none() {
    let stopped = |span| Span { end: Some(End::Shutdown), ..span };
    let first = span(1, 0, 0, 120, Role::Leader);
    let second = span(1, 600, 600, 900, Role::Leader);
    assert_eq!(gaps(&[first, second]), [(120, 183, Some(1), true)]);
    assert_eq!(outages(&[first, second]), [(183, 600)]);
    assert_eq!(outages(&[first, span(2, 0, 130, 600, Role::Leaderless), second]), [(130, 600)]);
    assert_eq!(outages(&[stopped(first), second]), [(120, 600)]);

    assert_eq!(outages(&[first, Span { run: first.run, ..second }]), []);
    assert_eq!(outages(&[stopped(Span { role: Role::FollowerOf(2), ..first }), second]), []);
    assert_eq!(outages(&[Span { role: Role::Leaderless, ..first }, second]), []);
}

#[test]
fn a_follower_that_was_cut_off_in_the_last_minute_of_its_leader_proves_no_outage() {
    let crashed = span(1, 0, 0, 120, Role::Leader);
    let alone = span(2, 0, 130, 140, Role::Leaderless);
    let back = span(2, 0, 140, 141, Role::FollowerOf(1));
    assert_eq!(outages(&[crashed, alone, back, span(1, 150, 150, 900, Role::Leader)]), []);
    let restarted = span(1, 135, 140, 900, Role::Leader);
    assert_eq!(outages(&[crashed, alone, back, restarted]), [(130, 140)]);
}

#[test]
fn a_node_that_was_already_cut_off_proves_no_outage_in_the_gap_of_the_leader() {
    let crashed = Span { pace: Pace::Busy, ..span(1, 0, 0, 120, Role::Leader) };
    let alone = span(3, 0, 100, 150, Role::Leaderless);
    assert_eq!(outages(&[crashed, alone, span(1, 150, 150, 900, Role::Leader)]), [(128, 150)]);
}

#[test]
fn the_gap_of_a_node_that_has_just_handed_over_is_no_leaders_gap() {
    let spans = [
        span(1, 0, 0, 120, Role::Leader),
        Span { pace: Pace::Busy, ..span(1, 0, 120, 121, Role::FollowerOf(2)) },
        Span { end: Some(End::Shutdown), ..span(3, 0, 0, 122, Role::FollowerOf(1)) },
        span(2, 120, 120, 900, Role::Leader),
    ];
    assert_eq!(gaps(&spans), [(121, 128, Some(1), false)]);
}

#[test]
fn a_frozen_follower_proves_no_outage_in_the_gap_of_its_leader() {
    let crashed = Span { pace: Pace::Busy, ..span(1, 0, 0, 120, Role::Leader) };
    let frozen = Span { pace: Pace::Frozen, ..span(3, 0, 100, 140, Role::Leaderless) };
    assert_eq!(outages(&[crashed, frozen, span(1, 150, 150, 900, Role::Leader)]), [(128, 150)]);
}

#[test]
fn a_leader_that_thaws_neither_splits_an_outage_nor_ends_the_gap_of_its_successor() {
    let thawed = [
        span(1, 0, 0, 20, Role::Leader),
        Span { pace: Pace::Frozen, ..span(1, 0, 20, 30, Role::Leaderless) },
        span(1, 0, 30, 31, Role::Leader),
        span(1, 0, 31, 35, Role::Leaderless),
        span(1, 0, 35, 900, Role::Leader),
    ];
    let with = |other: Span| [&[other], &thawed[..]].concat();
    assert_eq!(outages(&with(span(2, 29, 29, 900, Role::FollowerOf(1)))), [(20, 35)]);
    let successor = Span { pace: Pace::Busy, ..span(2, 21, 21, 25, Role::Leader) };
    assert_eq!(gaps(&with(successor)), [(25, 33, Some(2), true)]);

    // A reader may make the node seal its freeze a moment before it samples its role.
    let mut read_first = with(successor);
    read_first[3].from_ms += 2;
    read_first.push(Span { to_ms: read_first[3].from_ms, ..span(1, 0, 30, 30, Role::Leaderless) });
    assert_eq!(gaps(&read_first), [(25, 33, Some(2), true)]);
}

#[test]
fn a_hole_between_two_freezes_is_a_gap() {
    let frozen = |from, to| Span { pace: Pace::Frozen, ..span(1, 10, from, to, Role::Leaderless) };
    assert_eq!(gaps(&[frozen(10, 20), frozen(40, 50)]), [(20, 40, Some(1), false)]);
    assert_eq!(gaps(&[frozen(10, 60), frozen(180, 190)]), []);
}

#[test]
fn an_outage_begins_when_the_leader_freezes_and_not_when_a_follower_notices() {
    let spans = [
        span(3, 0, 0, 23, Role::FollowerOf(2)),
        span(2, 0, 0, 20, Role::Leader),
        Span { pace: Pace::Frozen, ..span(2, 0, 20, 30, Role::Leaderless) },
        span(2, 0, 30, 900, Role::Leader),
    ];
    assert_eq!(outages(&spans), [(20, 30)]);
}

#[test]
fn an_outage_begins_only_after_the_last_command() {
    let first = span(1, 0, 0, 120, Role::Leader);
    let second = span(1, 600, 600, 900, Role::Leader);
    let [from, to] = of(&[first, second]).around_unsaved(400_000).expect("it is unsaved");
    assert_eq!(outages(&[first, from, to, second]), [(423, 600)]);
    assert_eq!(of(&[first, from, to, second]).around_unsaved(400_000), None);
    assert_eq!(of(&[first, second]).around_unsaved(150_000), None);
}

#[test]
fn a_member_gets_only_what_it_lacks() {
    let minute = |number: u64| span(1, 0, number * 60, number * 60 + 60, Role::Leader);
    let whole = of(&[minute(2), minute(0), minute(1)]);
    let mut part = of(&[minute(0), minute(2)]);
    assert_eq!(whole.spans().len(), 1);
    assert_eq!(whole.missing_in(&part), Vec::from_iter(Some(60_000..120_000)));
    assert_eq!(part.missing_in(&whole), []);
    assert_eq!([0, 1, 2].map(|number| part.is_new(&minute(number))), [false, true, false]);
    assert!(!part.is_new(&span(1, 0, 60, 125, Role::Leader)));
    part.forget(120_000);
    assert_eq!(whole.missing_in(&part), []);
}
