//! Which domains flood, and what a flood gets beside the others.

use crate::log::{DISK, Log};
use crate::model::Disk;
use leasehold_gate::{Budget, Request};

/// A domain, its share, and its requests a second.
type Demand<'a> = (&'a str, u32, usize);

/// Asks for five seconds with deadlines that have passed, so that nothing is admitted. Returns the
/// floods.
fn floods(log: &mut Log, demands: &[Demand<'_>]) -> Vec<String> {
    for _ in 0..20 {
        for &(domain, share, rate) in demands {
            log.offer(Request { share, deadline: Some(log.now), ..Request::of(domain) }, rate / 4);
        }
        log.pass(0.25);
    }
    let domains = log.status().domains.into_iter();
    domains.filter(|it| it.floods).map(|it| it.domain.to_string()).collect()
}

#[test]
fn an_overload_begins_above_the_capacity_and_ends_below_four_fifths_of_it() {
    let mut log = Log::at_its_limit(DISK);
    let rates = [0, 440, 480, 380, 340, 440];
    assert_eq!(rates.map(|rate| floods(&mut log, &[("a", 1, rate)]).len()), [0, 0, 1, 1, 0, 0]);
}

#[test]
fn a_domain_floods_above_its_share_of_what_smaller_ones_leave() {
    // Four fifths of the capacity are 364. The two smallest leave 86 for each other share.
    for (rate, wanted) in [(84, &["a"][..]), (88, &["a", "b"])] {
        let demands = [("a", 3, 400), ("b", 1, rate), ("c", 2, 8), ("d", 1, 12)];
        assert_eq!(floods(&mut Log::at_its_limit(DISK), &demands), wanted);
    }
}

#[test]
fn beside_a_far_larger_domain_a_share_of_the_peak_rate_is_no_flood() {
    // Half of the peak rate is 241, and chance may add 70.
    for (rate, wanted) in [(300, &["a"][..]), (320, &["a", "b"])] {
        let demands = [("a", 1, 4_000), ("b", 1, rate)];
        assert_eq!(floods(&mut Log::at_its_limit(DISK), &demands), wanted);
    }
}

#[test]
fn short_batches_beside_a_non_flooding_domain_are_trusted_only_within_a_factor_of_two() {
    for (non_flooding, wanted) in [(&[][..], 1), (&[("calm", 1, 4)], 0)] {
        let demands = |rate| [&[("a", 1, rate)], non_flooding].concat();
        let mut log = Log::at_its_limit(DISK);
        // The capacity falls from 455 to 142.
        log.disk = Disk(0.060, 0.003);
        for _ in 0..4 {
            assert_eq!(floods(&mut log, &demands(4_000)), ["a"]);
            log.serve(10);
        }
        log.gate.drain();
        assert_eq!(floods(&mut log, &demands(180)).len(), wanted);
    }
}

/// One batch with `calm` requests of a strict domain beside a flood. Returns the flood's part.
fn beside_strict(log: &mut Log, non_flooding: usize) -> usize {
    assert_eq!(
        log.offer(Request { strict: true, ..Request::of("calm") }, non_flooding),
        non_flooding
    );
    // An early refusal must not change the settings of the domain.
    assert!(log.gate.check_known("calm", Some(log.now), log.now).is_err());
    log.offer(Request::of("a"), 100);
    log.apply().0.saturating_sub(non_flooding)
}

#[test]
fn beside_non_flooding_domains_at_most_two_batches_in_a_row_are_probes() {
    // The flood has credit for one and a half requests a batch, and a probe takes one.
    let mut log = Log::at_its_limit(DISK);
    let parts: Vec<_> = (0..120).map(|_| beside_strict(&mut log, 3)).collect();
    assert!(parts[60..].windows(3).all(|three| three.iter().sum::<usize>() == 4), "{parts:?}");
}

#[test]
fn the_log_rests_until_the_next_request_of_a_flood_is_due() {
    // Beside a strict domain, the flood gets one request in every second batch of 23 ms.
    let mut log = Log::at_its_limit(Disk(0.020, 0.003));
    (0..20).for_each(|_| _ = beside_strict(&mut log, 1));
    assert!((0..3).any(|_| log.apply().0 == 1));
    let rest = |log: &Log| (log.gate.ready_at().expect("requests wait") - log.now).as_secs_f64();
    let before = rest(&log);
    log.pass(before / 2.0);
    assert_eq!(log.gate.cut(log.now).commands.len(), 0);
    assert!((rest(&log) - before / 2.0).abs() < 0.001, "{before} {}", rest(&log));
    log.pass(rest(&log) + 0.001);
    assert_eq!(log.gate.cut(log.now).commands.len(), 1);
}

#[test]
fn the_short_batches_of_a_burst_are_no_backlog_until_it_goes_on() {
    // Jitter can make small batches look like this. By that guess, the limit is about 120.
    let mut log = Log::new(Disk(0.001, 0.002));
    for requests in [1, 2].repeat(40) {
        log.offer(Request::of("calm"), requests);
        log.apply();
    }
    let burst_start = log.now;
    let seconds_passed = |log: &Log| (log.now - burst_start).as_secs_f64();
    assert_eq!(log.offer(Request::of("a"), 200), 200);

    while seconds_passed(&log) < 1.0 && log.offer(Request::of("a"), 1) == 1 {
        assert!(log.apply().0 < 10, "the batches are short");
    }
    let first_refusal = seconds_passed(&log);
    assert!((0.1..0.25).contains(&first_refusal), "after {first_refusal} s");
}

#[test]
fn the_small_batches_after_one_slow_sync_are_no_backlog() {
    // Jitter has made commands look dear, and the slow sync is then taken for dearer ones.
    let mut log = Log::new(Disk(0.000_5, 0.002));
    [1, 2].repeat(40).into_iter().for_each(|requests| log.serve(requests));
    log.offer(Request::of("a"), 1);
    let slow = log.gate.cut(log.now);
    assert_eq!(log.offer(Request::of("a"), 200), 200);
    log.pass(0.3);
    log.gate.settle(slow.number, true, log.now);

    for _ in 0..2 {
        log.apply();
        assert_eq!(log.offer(Request::of("a"), 50), 50);
    }
    log.disk = Disk(0.002, 0.000_05);
    while log.gate.queued() > 0 {
        log.apply();
        assert_eq!(log.refusal(Request::of("a")), None);
    }
}

#[test]
fn a_flood_is_named_only_beside_a_non_flooding_domain() {
    for (non_flooding, flood, budget) in [
        ("calm", "a", Budget::Share("a".into())),
        (Request::NO_DOMAIN, "a", Budget::Limit),
        ("calm", Request::NO_DOMAIN, Budget::Limit),
    ] {
        let mut log = Log::on(DISK);
        for _ in 0..20 {
            log.offer(Request::of(non_flooding), 1);
            log.offer(Request::of(flood), 300);
            log.apply();
        }
        log.offer(Request::of(flood), 300);
        assert_eq!(log.refusal(Request::of(flood)).map(|it| it.budget), Some(budget));
        let domains = log.status().domains;
        let floods: Vec<_> = domains.iter().take(2).map(|it| (&*it.domain, it.floods)).collect();
        assert_eq!(floods, [(flood, true), (non_flooding, false)]);
    }
}

#[test]
fn demand_counts_refusals_and_halves_in_a_quarter_of_a_second() {
    let mut log = Log::new(DISK);
    assert_eq!(log.offer(Request { deadline: Some(log.now), ..Request::of("a") }, 100), 0);
    for (seconds, demand) in [(0.25, &[200.0][..]), (0.5, &[50.0]), (1.25, &[])] {
        log.pass(seconds);
        assert_eq!(log.status().domains.iter().map(|it| it.demand).collect::<Vec<_>>(), demand);
    }
}

#[test]
fn only_so_many_domains_without_a_request_are_remembered() {
    for is_served in [false, true] {
        let mut log = Log::new(Disk(0.0, 0.0));
        let now = log.now;
        log.offer(Request::of("seated"), 1);
        log.gate.cut(now);
        let names: Vec<_> = (0..1_000).map(|number| number.to_string()).collect();
        for name in &names {
            log.offer(Request { deadline: (!is_served).then_some(now), ..Request::of(name) }, 1);
            if is_served {
                log.apply();
            }
        }
        let is_known = |name: &&String| log.gate.check_known(name, Some(now), now).is_err();
        assert_eq!(names.iter().filter(is_known).count(), 256);
    }
}
