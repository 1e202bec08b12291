//! A non-flooding domain beside a flood, from the flood's first moment on.

use crate::model::{Disk, Fates, Load, Model};
use std::ops::Range;

/// Syncs of 200 ms plus 10 ms a cycle, and a disk ten times faster.
const DISKS: [Disk; 2] = [Disk(0.2, 0.005), Disk(0.02, 0.000_5)];
const ALL: Range<f64> = 0.0..30.0;
const ONSETS: [f64; 4] = [8.0, 9.06, 10.13, 11.19];

/// The fates of the non-flooding domain and of the flood.
fn run(disk: Disk, non_flooding: f64, flood: f64, onset: f64) -> Vec<Fates> {
    let loads =
        [Load::steady("calm", non_flooding, ALL), Load::steady("flood", flood, onset..ALL.end)];
    Model::new(&|_| disk).run(&loads)
}

#[test]
fn it_is_served_in_full_up_to_its_fair_share() {
    for disk in DISKS {
        for part in [0.05, 0.15, 0.25, 0.33, 0.4, 0.45] {
            for onset in ONSETS {
                let fates = run(disk, part * disk.capacity(), 6.5 * disk.capacity(), onset);
                let during = onset..ALL.end;
                let flood = fates[1].goodput(&during, 5.0) / disk.capacity();
                let case = format!("{} s a sync, {part} of it, from {onset}: {flood:.2}", disk.0);
                assert_eq!(fates[0].unserved(&during), 0.0, "{case}");
                assert!(flood >= 0.15, "{case}");
            }
        }
    }
}

#[test]
fn its_latency_triples_at_most_in_the_first_second_and_doubles_at_most_later() {
    for (disk, flood) in [(DISKS[0], 600.0), (DISKS[1], 1_200.0), (DISKS[1], 6_000.0)] {
        let alone = run(disk, 30.0, flood, ALL.end)[0].p99(&ALL);
        for onset in ONSETS {
            let non_flooding = &run(disk, 30.0, flood, onset)[0];
            let first = non_flooding.p99(&(onset..onset + 1.0)) / alone;
            let later = non_flooding.p99(&(onset + 1.0..ALL.end)) / alone;
            let case = format!("{} s a sync, {flood}/s from {onset}", disk.0);
            assert!(first <= 3.0 && later <= 2.0, "{case}: {first:.2} {later:.2}");
        }
    }
}

#[test]
fn its_own_random_bursts_do_not_cost_it_the_short_batches() {
    // It asks for just under a quarter of the capacity, so its measured demand is often above that.
    for disk in [Disk(0.01, 0.002_5), DISKS[1]] {
        let rate = 0.23 * disk.capacity();
        let later = ONSETS[0] + 3.0..ALL.end;
        let flood = 2.0 * disk.capacity();
        let alone = run(disk, rate, flood, ALL.end)[0].p99(&ALL);
        let beside = run(disk, rate, flood, ONSETS[0])[0].p99(&later);
        assert!(beside <= 2.0 * alone, "{} s a sync: {beside:.3} s, alone {alone:.3} s", disk.0);
    }
}
