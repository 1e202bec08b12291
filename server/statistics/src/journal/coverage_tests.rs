//! Gaps and crashes of small records.

use super::coverage::{Coverage, End, Role, Run, Span, due_ms};
use super::timeline::What;

/// All times are in seconds.
fn span(node: u64, started: u64, from: u64, to: u64, role: Role) -> Span {
    let run = Run { node, started_ms: started * 1_000 };
    Span {
        run,
        from_ms: from * 1_000,
        to_ms: to * 1_000,
        role,
        end: None,
        due_ms: due_ms(to * 1_000),
    }
}

fn of(spans: &[Span]) -> Coverage {
    let mut coverage = Coverage::default();
    spans.iter().for_each(|span| coverage.add(*span));
    coverage
}

/// The run of the last span is live.
fn gaps(spans: &[Span]) -> Vec<(u64, u64, Option<u64>, bool)> {
    let gaps = of(spans).gaps(|last| last.run == spans[spans.len() - 1].run, 900_000);
    gaps.iter().map(|it| (it.from.0 / 1_000, it.to.0 / 1_000, it.node, it.leader)).collect()
}

#[test]
fn a_crash_loses_8_s_or_less() {
    let crashed = span(1, 0, 0, 120, Role::Leader);
    let follows = span(2, 0, 0, 125, Role::FollowerOf(1));
    let leads = span(2, 0, 125, 900, Role::Leader);
    assert_eq!(gaps(&[crashed, follows, leads]), [(120, 125, Some(1), true)]);

    let crashed = Span { role: Role::FollowerOf(2), ..crashed };
    let leads = span(2, 0, 0, 900, Role::Leader);
    assert_eq!(gaps(&[crashed, leads]), [(120, 128, Some(1), false)]);
}

#[test]
fn a_leader_that_crashes_before_its_role_is_saved_is_known_by_its_followers() {
    let crashed = span(2, 0, 0, 120, Role::FollowerOf(1));
    let led = span(1, 0, 0, 120, Role::Leader);
    let follows = span(1, 0, 120, 122, Role::FollowerOf(2));
    let leads = span(1, 0, 122, 900, Role::Leader);
    assert_eq!(gaps(&[crashed, led, follows, leads]), [(120, 128, Some(2), true)]);
}

#[test]
fn the_time_that_a_clock_skips_is_unknown() {
    let behind = Span { end: Some(End::ClockSet), ..span(1, 0, 0, 2, Role::Leaderless) };
    let right = span(1, 600, 600, 900, Role::Leader);
    assert_eq!(gaps(&[behind, right]), [(2, 600, None, true)]);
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
fn the_gap_of_a_node_that_has_just_handed_over_is_no_leaders_gap() {
    let spans = [
        span(1, 0, 0, 120, Role::Leader),
        span(1, 0, 120, 121, Role::FollowerOf(2)),
        Span { end: Some(End::Shutdown), ..span(3, 0, 0, 122, Role::FollowerOf(1)) },
        span(2, 120, 120, 900, Role::Leader),
    ];
    assert_eq!(gaps(&spans), [(121, 128, Some(1), false)]);
}

#[test]
fn a_freeze_leaves_no_gap_but_a_missing_segment_does() {
    let [before, after] = [(0, 20), (40, 50)].map(|(from, to)| span(1, 0, from, to, Role::Leader));
    assert_eq!(gaps(&[before, after]), [(20, 40, Some(1), true)]);
    assert_eq!(gaps(&[Span { end: Some(End::Freeze), ..before }, after]), []);
}

#[test]
fn a_node_that_has_led_after_the_end_of_its_record_has_not_crashed_there() {
    let second = span(1, 600, 600, 900, Role::Leader);
    let ends =
        |led_ms| of(&[span(1, 0, 0, 120, Role::Leader), second]).unclean_ends(second.run, led_ms);
    assert_eq!(ends(400_000), [What::Unsaved(1).during(120_000..400_000)]);
    assert_eq!(
        ends(125_000),
        [What::Crash { node: 1, has_restarted: true }.during(120_000..128_000)]
    );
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
