//! A log whose quorum is far away.

use crate::model::{Disk, Fate, Load, Model, Recovery};
use std::cell::Cell;

const HEALTHY: Disk = Disk(0.001, 0.000_02);

#[test]
fn a_request_takes_little_more_than_a_round_trip_and_a_sync() {
    for round_trip in [0.03, 0.08] {
        for rate in [20.0, 300.0, 3_000.0] {
            let model = Model { round_trip, ..Model::new(&|_| HEALTHY) };
            let fates = &model.run(&[Load::steady("a", rate, 0.0..5.0)])[0];
            // The first batches are sent before their cost is known.
            let p99 = fates.p99(&(0.5..5.0));
            assert!(p99 <= 1.25 * round_trip + HEALTHY.0, "{round_trip} {rate}: {p99}");
            assert_eq!(fates.unserved(&(0.0..5.0)), 0.0);
        }
    }
}

#[test]
fn a_brownout_queues_nothing_in_the_pipeline() {
    let slow = Disk(0.010, 0.002_5);
    for round_trip in [0.002, 0.03, 0.08] {
        let disk = |at| if at < 2.0 { HEALTHY } else { slow };
        let load = Load::steady("a", 5.0 * slow.capacity(), 0.0..12.0);
        let fates = &Model { round_trip, ..Model::new(&disk) }.run(&[load])[0];
        let during = 4.0..11.0;
        let goodput = fates.goodput(&during, 1.0) / slow.capacity();
        assert!(goodput >= 0.85 && fates.p99(&during) < 1.0, "{round_trip}: {goodput}");
        assert_eq!(fates.count(&during, |fate| fate == Fate::RefusedLater), 0.0);
    }
}

#[test]
fn a_network_that_recovers_is_not_taken_for_a_faster_disk() {
    let disk = Disk(0.001, 0.000_5);
    for (at, unmeasured) in [(2.0, 0.5), (2.1, 0.15), (2.2, 0.3), (2.5, 0.6), (2.9, 0.15)] {
        let recovery = Some(Recovery { at, measured_at: at + unmeasured, round_trip: 0.01 });
        let load = Load::steady("a", 7.0 * disk.capacity(), 0.0..5.0);
        let fates = &Model { round_trip: 0.1, recovery, ..Model::new(&|_| disk) }.run(&[load])[0];
        let after = at..5.0;
        let goodput = fates.goodput(&after, 1.0) / disk.capacity();
        let p99 = fates.p99(&after);
        assert!(goodput >= 0.85, "{at}: {goodput}");
        assert!(p99 < 0.85, "{at}: {p99}");
    }
}

#[test]
fn a_disk_that_recovers_by_less_than_the_round_trip_is_used_in_full() {
    for (round_trip, before, after) in [(0.3, 0.000_5, 0.000_05), (0.08, 0.000_05, 0.000_01)] {
        let (slow, recovered) = (Disk(0.001, before), Disk(0.001, after));
        let disk = |at| if at < 2.0 { slow } else { recovered };
        let load = Load::steady("a", 0.5 * recovered.capacity(), 0.0..6.0);
        let fates = &Model { round_trip, ..Model::new(&disk) }.run(&[load])[0];
        assert!(fates.unserved(&(1.0..2.0)) > 0.0, "{round_trip}");
        assert_eq!(fates.unserved(&(4.0..6.0)), 0.0, "{round_trip}");
    }
}

#[test]
fn a_disk_that_stalls_now_and_then_is_not_taken_for_a_slow_one() {
    let usual = Disk(0.002, 0.000_05);
    let batches = Cell::new(0);
    let disk = |_| {
        batches.update(|count| count + 1);
        if batches.get() % 20 == 0 { Disk(0.1, usual.1) } else { usual }
    };
    let load = Load::steady("a", 2.0 * usual.capacity(), 0.0..6.0);
    let fates = &Model { round_trip: 0.08, ..Model::new(&disk) }.run(&[load])[0];
    let goodput = fates.goodput(&(2.0..5.0), 1.0) / usual.capacity();
    assert!(goodput >= 0.7, "{goodput}");
}
