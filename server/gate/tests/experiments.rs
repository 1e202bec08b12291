//! Brownouts, floods and bursts in the model. `--no-capture` shows the figures.

#![allow(clippy::print_stdout)]

use crate::model::{Disk, Fate, Limiter, Load, Model};
use leasehold_gate::Request;
use std::ops::Range;

const HEALTHY: Disk = Disk(0.001, 0.000_25);
const SLOW_DISK: Disk = Disk(0.010, 0.002_5);
const SLOW_PEERS: Disk = Disk(0.101, 0.000_5);
/// A healthy disk whose syncs are long.
const SPINNING: Disk = Disk(0.020, 0.000_5);
const ALL: Range<f64> = 0.0..f64::MAX;

struct Brownout {
    /// Relative to what the slow log can do.
    goodput: f64,
    /// The part of the excess.
    at_once: f64,
    p99: f64,
    /// Relative to what can be served, from 2 s after the relief.
    after: f64,
}

/// The log is `slow` from second 2 to 12. The figures leave out its first second and a half.
fn brownout(
    slow: Disk,
    times: f64,
    timeout: Option<f64>,
    rival: Option<Box<dyn Limiter>>,
) -> Brownout {
    let rate = times * slow.capacity();
    let disk = |at| if (2.0..12.0).contains(&at) { slow } else { HEALTHY };
    let load = Load { timeout, ..Load::steady("a", rate, 0.0..18.0) };
    let fates = &Model { rival, ..Model::new(&disk) }.run(&[load])[0];
    let (during, after, deadline) = (3.5..11.5, 14.0..18.0, timeout.unwrap_or(1.0));
    let goodput = fates.goodput(&during, deadline);
    let excess = fates.count(&during, |_| true) - 8.0 * goodput;
    let possible = (fates.count(&after, |_| true) / 4.0).min(HEALTHY.capacity());
    Brownout {
        goodput: goodput / slow.capacity(),
        at_once: fates.count(&during, |fate| fate == Fate::Refused) / excess,
        p99: fates.p99(&during),
        after: fates.goodput(&after, deadline) / possible,
    }
}

#[test]
fn goodput_follows_a_brownout_and_its_relief() {
    for (name, slow) in [("disk", SLOW_DISK), ("peers", SLOW_PEERS)] {
        for (times, timeout) in [(3.0, None), (10.0, None), (3.0, Some(1.0)), (10.0, Some(1.0))] {
            let Brownout { goodput, at_once, p99, after } = brownout(slow, times, timeout, None);
            let figures = format!(
                "{name} {times} {timeout:?}: {goodput:.2} {at_once:.2} {p99:.2} {after:.2}"
            );
            println!("{figures}");
            assert!(goodput >= 0.9 && at_once >= 0.95 && p99 < 1.0 && after >= 0.95, "{figures}");
        }
    }
}

#[test]
fn deadlines_below_the_delay_shorten_the_queue() {
    for timeout in [0.15, 0.3, 0.6] {
        let Brownout { goodput, at_once, p99, .. } = brownout(SLOW_DISK, 5.0, Some(timeout), None);
        let figures = format!("{timeout}: {goodput:.2} {at_once:.2} {p99:.2}");
        println!("{figures}");
        assert!(goodput >= 0.7 && at_once >= 0.85 && p99 <= timeout * 1.05, "{figures}");
    }
}

#[test]
fn an_erratic_disk_has_a_limit_too() {
    for period in [2, 3, 5] {
        let batches = std::cell::Cell::new(0);
        let disk = |_| match batches.replace(batches.get() + 1) % period {
            0 => Disk(0.3, 0.001),
            _ => HEALTHY,
        };
        let fates = &Model::new(&disk).run(&[Load::steady("a", 5_000.0, 0.0..30.0)])[0];
        let (p99, goodput) = (fates.p99(&(10.0..28.0)), fates.goodput(&(10.0..28.0), 2.0));
        println!("every {period}: {p99:.2} {goodput:.0}");
        assert!(p99 < 2.0 && goodput > 250.0, "{period}: {p99} {goodput}");
    }
}

#[test]
fn the_limit_applies_soon_when_a_fast_disk_turns_erratic() {
    for (slow, period, rate) in [(0.3, 2, 2_000.0), (0.45, 2, 1_000.0), (0.3, 3, 3_000.0)] {
        let batches = std::cell::Cell::new(0);
        let disk = |at| {
            let is_slow = batches.replace(batches.get() + 1) % period == 0 && at > 2.0;
            Disk(if is_slow { slow } else { 0.002 }, 0.000_01)
        };
        let fates = &Model::new(&disk).run(&[Load::steady("a", rate, 0.0..22.0)])[0];
        let refused = fates.count(&(2.0..4.5), |fate| fate == Fate::Refused);
        let p99 = fates.p99(&(2.0..22.0));
        assert!(refused > 0.0 && p99 < 2.0, "{slow} s, every {period}: {refused} {p99}");
    }
}

#[test]
fn a_sync_that_is_longer_than_the_delay_still_serves_what_fits() {
    let load = Load::steady("a", 50.0, 0.0..60.0);
    let fates = Model::new(&|at| if at < 2.0 { HEALTHY } else { Disk(1.2, 0.000_25) }).run(&[load]);
    assert_eq!(fates[0].unserved(&(9.0..60.0)), 0.0);
}

#[test]
fn what_cannot_end_in_time_is_not_begun_until_the_disk_is_back() {
    let load = Load { timeout: Some(1.0), ..Load::steady("a", 100.0, 0.0..30.0) };
    let disk = |at| if (2.0..20.0).contains(&at) { Disk(1.5, 0.000_25) } else { HEALTHY };
    let fates = &Model::new(&disk).run(&[load])[0];
    let in_vain =
        fates.count(&(6.0..20.0), |fate| matches!(fate, Fate::Served(took) if took > 1.0));
    assert!(in_vain <= 14.0, "{in_vain}: one a sync measures the disk");
    assert_eq!(fates.unserved(&(22.5..30.0)), 0.0);
}

/// Returns the non-flooding domain's P99 alone and beside a flood, and the flood's part of the capacity.
fn neighbours(disk: Disk, times: f64, strict: bool) -> (f64, f64, f64) {
    let (during, disk_at) = (3.0..60.0, |_| disk);
    let mut non_flooding = Load::steady("calm", 30.0, 0.0..60.0);
    non_flooding.request.strict = strict;
    let alone = Model::new(&disk_at).run(std::slice::from_ref(&non_flooding))[0].p99(&during);
    let flood = Load::steady("flood", times * disk.capacity(), 0.0..60.0);
    let fates = Model::new(&disk_at).run(&[non_flooding, flood]);
    assert_eq!(fates[0].unserved(&ALL), 0.0, "the calm domain is served in full");
    let figures = (alone, fates[0].p99(&during), fates[1].goodput(&during, 1.0) / disk.capacity());
    println!("{} s a sync, {times} times, strict {strict}: {figures:.3?}", disk.0);
    figures
}

#[test]
fn a_non_flooding_domain_keeps_its_latency_and_the_flood_a_third() {
    for (disk, times) in [(HEALTHY, 1.2), (SPINNING, 1.2), (SLOW_DISK, 1.2), (SLOW_DISK, 10.0)] {
        let (alone, beside, flood) = neighbours(disk, times, false);
        assert!(beside <= (2.0 * alone).max(alone + 0.01) && flood >= 1.0 / 3.0);
    }
}

#[test]
fn a_strict_domain_hardly_notices_a_flood() {
    for (disk, times) in [(SPINNING, 1.2), (SLOW_DISK, 10.0)] {
        let (alone, beside, flood) = neighbours(disk, times, true);
        assert!(beside <= 1.2 * alone && flood >= 0.08);
    }
}

#[test]
fn floods_divide_the_log_by_their_shares_and_a_modest_domain_is_served_in_full() {
    let flood = |domain, share| Load {
        request: Request { share, ..Request::of(domain) },
        ..Load::steady(domain, 1_000.0, 0.0..20.0)
    };
    let modest = Load::steady("modest", 25.0, 0.0..20.0);
    let fates = Model::new(&|_| SLOW_DISK).run(&[flood("one", 1), flood("three", 3), modest]);
    let goodput = |load: usize| fates[load].goodput(&(3.0..19.0), 3.0);
    assert!((2.7..3.3).contains(&(goodput(1) / goodput(0))), "{} {}", goodput(0), goodput(1));
    assert_eq!(fates[2].unserved(&ALL), 0.0);
}

#[test]
fn a_large_neighbour_is_served_in_full_and_the_log_stays_busy() {
    let capacity = SLOW_DISK.capacity();
    let large = Load::steady("large", 0.33 * capacity, 0.0..20.0);
    let flood = Load::steady("flood", 5.0 * capacity, 0.0..20.0);
    let fates = Model::new(&|_| SLOW_DISK).run(&[large, flood]);
    let during = 3.0..19.0;
    assert_eq!(fates[0].unserved(&during), 0.0);
    let all = (fates[0].goodput(&during, 2.0) + fates[1].goodput(&during, 2.0)) / capacity;
    assert!(all >= 0.85, "{all}");
}

#[test]
fn a_busy_domain_is_not_held_back_once_the_log_can_serve_it() {
    let non_flooding = Load::steady("calm", 30.0, 0.0..20.0);
    let flood = Load::steady("busy", 3.0 * SPINNING.capacity(), 0.0..8.0);
    let busy = Load::steady("busy", 0.65 * SPINNING.capacity(), 8.0..20.0);
    let fates = Model::new(&|_| SPINNING).run(&[non_flooding, flood, busy]);
    assert!(fates[1].unserved(&ALL) > 0.0);
    assert_eq!(fates[2].unserved(&(10.0..20.0)), 0.0);
}

#[test]
fn bursts_and_slow_syncs_are_no_alarm() {
    for (disk, rate) in
        [(HEALTHY, 600.0), (HEALTHY, 5.0), (SPINNING, 20.0), (Disk(0.02, 1e-5), 200.0)]
    {
        for slow_at in (0..40).map(|step| 3.9 + f64::from(step) * 0.007) {
            let was_slow = std::cell::Cell::new(false);
            let disk_at = |at| match at >= slow_at && !was_slow.replace(true) {
                true => Disk(0.4, disk.1),
                false => disk,
            };
            let bursts = [0.0, 2.0, 4.0, 6.0].into_iter().flat_map(|at| [at; 200]).collect();
            let loads = [Load::at("burst", bursts), Load::steady("steady", rate, 0.0..8.0)];
            let loads = loads.map(|load| Load { timeout: Some(1.0), ..load });
            let fates = Model { jitter: 0.5, ..Model::new(&disk_at) }.run(&loads);
            let unserved = (fates[0].unserved(&ALL), fates[1].unserved(&ALL));
            assert_eq!(unserved, (0.0, 0.0), "{} s a sync, {rate}/s, slow at {slow_at}", disk.0);
        }
    }
}

#[test]
fn a_stalled_log_takes_what_it_could_do_within_the_delay() {
    let disk = |at| if (2.0..2.1).contains(&at) { Disk(6.0, HEALTHY.1) } else { HEALTHY };
    let fates = &Model::new(&disk).run(&[Load::steady("a", 1_000.0, 0.0..12.0)])[0];
    assert_eq!(fates.unserved(&(0.0..2.9)), 0.0);
    assert!(fates.count(&(4.0..7.0), |fate| fate != Fate::Refused) == 0.0);
    assert_eq!(fates.unserved(&(10.0..12.0)), 0.0);
}

/// Steers on the ratio of a batch's time to its requests' whole time.
struct CommitGradient(f64);

impl Limiter for CommitGradient {
    fn limit(&self) -> usize {
        self.0 as usize
    }

    fn learn(&mut self, _: usize, wait: f64, service: f64, in_flight: usize) {
        let gradient = (2.0 * service / (wait + service)).clamp(0.5, 1.0);
        if gradient < 1.0 {
            self.0 *= 1.0 - 0.3 * (1.0 - gradient);
        } else if in_flight as f64 >= self.0 / 2.0 {
            self.0 += self.0.sqrt().max(4.0);
        }
        self.0 = self.0.clamp(16.0, 8_192.0);
    }
}

/// Steers on the ratio of the long-term latency to the present one, as Netflix's Gradient2 does.
struct LatencyGradient {
    limit: f64,
    long: f64,
}

impl Limiter for LatencyGradient {
    fn limit(&self) -> usize {
        self.limit as usize
    }

    fn learn(&mut self, _: usize, wait: f64, service: f64, in_flight: usize) {
        let short = wait + service;
        self.long = if self.long == 0.0 { short } else { self.long + (short - self.long) / 600.0 };
        if self.long > 2.0 * short {
            self.long *= 0.95;
        }
        if in_flight as f64 >= self.limit / 2.0 {
            let aim = self.limit * (1.5 * self.long / short).clamp(0.5, 1.0) + 4.0;
            self.limit = (0.8 * self.limit + 0.2 * aim).clamp(20.0, 8_192.0);
        }
    }
}

/// The reason why the limit is a bound in time: each other rule fails one of the three.
#[test]
fn no_gradient_and_no_fixed_limit_does_as_well() {
    struct Fixed;
    impl Limiter for Fixed {
        fn limit(&self) -> usize {
            80
        }
        fn learn(&mut self, _: usize, _: f64, _: f64, _: usize) {}
    }
    type Rival = fn() -> Option<Box<dyn Limiter>>;
    let rules: [(&str, Rival); 4] = [
        ("bound in time", || None),
        ("commit gradient", || Some(Box::new(CommitGradient(16.0)))),
        ("latency gradient", || Some(Box::new(LatencyGradient { limit: 20.0, long: 0.0 }))),
        ("fixed limit of 80", || Some(Box::new(Fixed))),
    ];
    println!("rule               slow disk  slow peers  burst served");
    for (name, rival) in rules {
        let [disk, peers] =
            [SLOW_DISK, SLOW_PEERS].map(|slow| brownout(slow, 5.0, None, rival()).goodput);
        let loads = [Load::at("a", vec![2.0; 200]), Load::steady("a", 100.0, 0.0..3.0)];
        let fates = Model { rival: rival(), ..Model::new(&|_| HEALTHY) }.run(&loads);
        let burst = 1.0 - fates[0].unserved(&ALL) / 200.0;
        println!("{name:<18} {disk:>9.2} {peers:>11.2} {burst:>13.2}");
        assert_eq!(disk >= 0.9 && peers >= 0.9 && burst == 1.0, rival().is_none(), "{name}");
    }
}
