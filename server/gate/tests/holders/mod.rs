//! The limit on holders, with a simulated application. `--nocapture` prints the figures.

#![allow(clippy::print_stdout)]

mod fleet;

use fleet::{Fleet, Outcome, Story, run};
use leasehold_gate::HolderLimit;
use std::ops::Range;
use std::time::Duration;

const FAULT: Range<f64> = 20.0..80.0;
const SETTLED: Range<f64> = 50.0..80.0;

fn fleets() -> [Fleet; 3] {
    let fleet = |rate, threads, pool, write, target| Fleet {
        rate,
        threads,
        pool,
        write,
        target,
        cancels: false,
        long_share: 0.0,
    };
    [
        fleet(8.0, 40, 6, 0.02, 2.5),
        fleet(200.0, 160, 8, 0.01, 1.5),
        fleet(5_000.0, 2_000, 64, 0.005, 1.0),
    ]
}

/// Each fleet, with callers that wait for ever and with callers that give up.
fn both_kinds() -> impl Iterator<Item = Fleet> {
    let cancelling = |fleet| Fleet { cancels: true, threads: usize::MAX, ..fleet };
    fleets().into_iter().flat_map(move |fleet| [fleet, cancelling(fleet)])
}

fn fault(slowdown: f64) -> Story {
    Story { length: 100.0, fault: FAULT, slowdown, ..Story::default() }
}

/// The median over five seeds.
fn median(fleet: Fleet, story: &Story, measures: impl Fn(&Outcome) -> Vec<f64>) -> Vec<f64> {
    let runs = Vec::from_iter((0..5).map(|seed| measures(&run(fleet, story, seed))));
    let of_measure = |index: usize| {
        let mut values = Vec::from_iter(runs.iter().map(|measured| measured[index]));
        values.sort_by(f64::total_cmp);
        values[2]
    };
    (0..runs[0].len()).map(of_measure).collect()
}

/// The useful writes in a time as a share of the capacity, and the share of all writes that were late.
fn work(outcome: &Outcome, fleet: Fleet, slowdown: f64, time: &Range<f64>) -> (f64, f64) {
    let written = || outcome.written.iter().filter(|(at, _)| time.contains(at));
    let useful = written().filter(|(_, is_in_time)| *is_in_time).count() as f64;
    let capacity = fleet.rate.min(fleet.pool as f64 / fleet.write / slowdown);
    (useful / capacity / (time.end - time.start), 1.0 - useful / written().count() as f64)
}

/// When the refusals began after the fault's start, and ended after its end, in targets.
fn refusals(outcome: &Outcome, fleet: Fleet) -> (f64, f64) {
    let first = outcome.refused_at.first().map_or(f64::INFINITY, |at| at - FAULT.start);
    let last = outcome.refused_at.last().map_or(0.0, |at| at - FAULT.end);
    (first / fleet.target, last / fleet.target)
}

fn name(fleet: Fleet) -> String {
    format!("{}/s{}", fleet.rate, if fleet.cancels { ", cancelling" } else { "" })
}

#[test]
fn a_healthy_domain_is_never_refused() {
    for fleet in fleets() {
        let steady = Story { length: 60.0, ..Story::default() };
        let bursts = Story { bursts: Some((3.0, 6.0)), ..steady.clone() };
        let from_idle = Story { bursts: Some((0.05, 0.2)), ..steady.clone() };
        let short_stall = Story { fault: 20.0..20.0 + fleet.target / 5.0, ..fault(f64::INFINITY) };
        let failover = Story { failover_at: Some(30.0), ..steady.clone() };
        for story in [steady, bursts, from_idle, short_stall, failover] {
            for long_share in [0.0, 0.08] {
                let fleet = Fleet { long_share, threads: usize::MAX, ..fleet };
                let refused = median(fleet, &story, |it| vec![it.refused_at.len() as f64]);
                assert_eq!(refused, [0.0], "{} with {long_share} long", name(fleet));
            }
        }
    }
}

#[test]
fn a_slow_database_does_useful_work_at_its_capacity() {
    for fleet in both_kinds() {
        // The database of the smallest fleet keeps up until it is 38 times slower.
        for slowdown in if fleet.rate < 10.0 { [70.0, 100.0] } else { [10.0, 100.0] } {
            let measured = median(fleet, &fault(slowdown), |outcome| {
                let (useful, late) = work(outcome, fleet, slowdown, &SETTLED);
                let (began, ended) = refusals(outcome, fleet);
                vec![useful, late, began, ended]
            });
            let story = format!("{}, {slowdown} times slower: {measured:.2?}", name(fleet));
            println!("useful, late, first and last refusal at {story}");
            let [useful, late, began, ended] = measured[..] else { panic!("four measures") };
            assert!(useful >= 0.9 && late < 0.05 && began <= 2.5 && ended <= 2.5, "{story}");
        }
    }
}

#[test]
fn without_a_target_the_same_database_does_no_useful_work() {
    for fleet in fleets() {
        let outcome = run(fleet, &Story { is_unprotected: true, ..fault(100.0) }, 0);
        assert!(work(&outcome, fleet, 100.0, &SETTLED).0 < 0.05, "{}", name(fleet));
    }
}

#[test]
fn a_freeze_is_noticed_within_the_target_and_leaves_no_backlog() {
    for fleet in both_kinds() {
        let measured = median(fleet, &fault(f64::INFINITY), |outcome| {
            let (began, ended) = refusals(outcome, fleet);
            let late = outcome.written.iter().filter(|(_, is_in_time)| !is_in_time).count();
            vec![began, ended, late as f64 / outcome.arrived as f64]
        });
        let story = format!("{}: {measured:.2?}", name(fleet));
        println!("first and last refusal, and late share in a freeze at {story}");
        assert!(measured[0] <= 0.9 && measured[1] <= 2.5 && measured[2] < 0.1, "{story}");
    }
}

#[test]
fn at_a_low_rate_nearly_every_freeze_is_noticed_within_the_target() {
    let [fleet, ..] = fleets();
    let first = |seed| refusals(&run(fleet, &fault(f64::INFINITY), seed), fleet).0;
    let in_time = (0..200).filter(|seed| first(*seed) <= 0.9).count();
    println!("{in_time} of 200 freezes are noticed in time at {}", name(fleet));
    assert!(in_time >= 180, "{in_time}");
}

#[test]
fn a_new_leader_admits_no_second_backlog() {
    for fleet in both_kinds() {
        let story = Story { failover_at: Some(SETTLED.start), ..fault(100.0) };
        let measured = median(fleet, &story, |outcome| {
            <[f64; 2]>::from(work(outcome, fleet, 100.0, &SETTLED)).to_vec()
        });
        println!("useful and late after a failover at {}: {measured:.2?}", name(fleet));
        assert!(measured[0] >= 0.9 && measured[1] < 0.05, "{}: {measured:?}", name(fleet));
    }
}

#[test]
fn a_new_leader_limits_a_frozen_domain_but_none_with_a_few_long_lived_locks() {
    let start = crate::start();
    for (grants, apart_ms, expected) in [(40, 50, Err(2)), (4, 1_000, Ok(()))] {
        let mut follower = HolderLimit::new(Duration::from_millis(2_500), start);
        for token in 0..grants {
            follower.follow(Duration::from_millis(apart_ms));
            follower.granted(token);
        }
        follower.follow(Duration::from_secs(2));
        follower.take_over(start + Duration::from_secs(60));
        follower.advance(start + Duration::from_secs(62));
        assert_eq!(follower.admit(0, false), expected, "{grants} grants");
    }
}

/// A domain whose sixteen holders have outlasted a target of 8 s, and have released nothing.
fn slow_domain() -> HolderLimit {
    let start = crate::start();
    let mut limit = HolderLimit::new(Duration::from_secs(8), start);
    for token in 0..16 {
        limit.advance(start + Duration::from_secs(token));
        limit.granted(token);
    }
    limit
}

#[test]
fn unapplied_acquires_take_room_and_a_patient_caller_has_more() {
    let mut limit = slow_domain();
    assert_eq!(limit.admit(0, true), Err(2));
    (0..16).for_each(|token| limit.ended(token, None));
    assert_eq!([1, 2].map(|unapplied| limit.admit(unapplied, false)), [Ok(()), Err(2)]);
    assert_eq!([2, 3].map(|unapplied| limit.admit(unapplied, true)), [Ok(()), Err(2)]);
    assert_eq!(limit.status().refused, 3);
}

#[test]
fn only_a_release_raises_the_limit_and_old_holders_are_written_off() {
    let mut limit = slow_domain();
    assert_eq!(limit.admit(0, false), Err(2));
    limit.ended(3, None);
    limit.ended(4, Some(Duration::from_secs(11)));
    assert_eq!((limit.status().limit, limit.status().holders), (Some(3), 14));
    assert!(limit.counts(5));

    limit.advance(crate::start() + Duration::from_secs(40));
    limit.ended(5, Some(Duration::from_secs(35)));
    assert!(!limit.counts(6));
    assert_eq!((limit.status().limit, limit.status().holders), (None, 0));
}
