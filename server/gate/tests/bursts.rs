//! A domain that asks for much at once and then falls silent, beside a calm one.

use crate::model::{Disk, Fates, Load, Model};
use std::ops::Range;

const ALL: Range<f64> = 0.0..8.0;
const ONSETS: usize = 40;

/// The fates of the calm domain and of the burst, which comes at another moment in each run.
fn runs(disk: Disk, jitter: f64, requests: usize) -> impl Iterator<Item = Vec<Fates>> {
    (0..ONSETS).map(move |nth| {
        let onset = 2.0 + 0.11 * nth as f64;
        let loads = [Load::steady("calm", 10.0, ALL), Load::at("hot", vec![onset; requests])];
        let disk_at = |_| disk;
        Model { jitter, ..Model::new(&disk_at) }.run(&loads)
    })
}

#[test]
fn a_neighbour_mostly_waits_for_only_one_full_batch_of_a_herd() {
    // Of any herd, the gate sees the holder and the 256 waiters that the lock has room for.
    let runs = runs(Disk(0.010, 0.002_5), 0.1, 257);
    let p99s: Vec<_> = runs.map(|fates| fates[0].p99(&ALL)).collect();
    // A full batch takes about 0.2 s.
    let within = p99s.iter().filter(|p99| **p99 < 0.3).count();
    assert!(3 * within >= 2 * ONSETS, "{within} of {p99s:.2?}");
}

#[test]
fn jitter_does_not_hold_back_a_burst_on_a_healthy_disk() {
    for sync in [0.005, 0.020] {
        for fates in runs(Disk(sync, 0.000_02), 0.5, 500) {
            assert_eq!(fates[1].unserved(&ALL), 0.0, "{sync} s a sync");
            let took = fates[1].p99(&ALL);
            assert!(took < 15.0 * sync, "{sync} s a sync: {took:.3} s");
        }
    }
}
