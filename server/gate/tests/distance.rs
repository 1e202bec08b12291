//! A log whose quorum is far away.

use crate::model::{Disk, Fate, Load, Model};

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
