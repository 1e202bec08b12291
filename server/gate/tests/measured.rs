//! What the gate learns from batches of known times, and what it then tells and refuses.

use crate::log::{DISK, Log};
use crate::model::Disk;
use leasehold_gate::{Budget, Gate, Refusal, Request, Settings, State};
use std::time::Duration;

#[test]
fn the_cost_follows_two_slow_batches_and_one_fast_one() {
    let mut log = Log::on(DISK);
    assert_eq!(log.costs(), [20.0, 1.0]);
    log.disk = Disk(0.080, 0.004);
    log.serve(2);
    assert!(log.costs()[0] < 30.0, "one slow batch is no trend: {:?}", log.costs());
    log.serve(10);
    log.assert_costs_near([80.0, 4.0]);
    log.disk = Disk(0.010, 0.000_5);
    log.serve(2);
    log.assert_costs_near([10.0, 0.5]);
}

#[test]
fn of_single_slow_batches_all_but_the_worst_of_the_last_twelve_count() {
    let mut log = Log::on(DISK);
    for times in
        [[1.0; 12], [1.0, 1.0, 1.0, 1.0, 1.0, 1.0, 1.0, 1.0, 10.0, 1.0, 10.0, 1.0]].concat()
    {
        log.disk = Disk(times * DISK.0, times * DISK.1);
        log.serve(2);
    }
    // The worst counts as a healthy one, so twelve batches take the time of about 21.
    assert!((33.5..=35.0).contains(&log.costs()[0]), "{:?}", log.costs());
}

#[test]
fn a_small_change_is_followed_after_two_batches() {
    let mut log = Log::on(Disk(0.100, 0.001));
    log.disk = Disk(0.150, 0.001_5);
    [10, 10].into_iter().for_each(|requests| log.serve(requests));
    assert_eq!(log.costs(), [150.0, 1.5]);
}

#[test]
fn batches_of_like_sizes_say_nothing_of_a_command() {
    let mut log = Log::new(DISK);
    [10, 12, 10, 12].into_iter().for_each(|requests| log.serve(requests));
    assert_eq!(log.costs()[1], 0.0);
}

#[test]
fn a_command_costs_no_more_than_its_part_of_a_batch() {
    let mut log = Log::new(DISK);
    for (requests, each) in [(10, 0.001), (20, 0.001_4)].repeat(4) {
        log.disk = Disk(0.0, each);
        log.serve(requests);
    }
    assert!((1.0..=1.4).contains(&log.costs()[1]), "{:?}", log.costs());
}

/// The sizes of `count` batches, before each of which the queue is filled up to `size`.
fn sizes(log: &mut Log, size: usize, count: usize) -> Vec<usize> {
    let batch = |_| {
        log.offer(Request::of("a"), size - log.gate.queued());
        log.apply().0
    };
    (0..count).map(batch).collect()
}

#[test]
fn a_slow_log_is_probed_before_it_forgets_its_last_small_batch() {
    let sizes = sizes(&mut Log::new(Disk(0.3, 0.000_1)), 10, 60);
    assert_eq!((0..60).filter(|at| sizes[*at] == 1).collect::<Vec<_>>(), [1, 26, 51]);
}

#[test]
fn only_a_slow_or_backlogged_log_with_like_batches_is_probed() {
    // Ten requests take just under half of the delay, and more take longer.
    for (second, third) in [(10, 10), (14, 1), (16, 10)] {
        let mut log = Log::new(Disk(0.235, 0.001));
        let sizes = [10, second, 10].map(|size| sizes(&mut log, size, 1)[0]);
        assert_eq!(sizes, [10, second, third]);
    }
    assert_eq!(sizes(&mut Log::new(Disk(0.020, 0.0)), 600, 3), [512, 1, 512]);
}

#[test]
fn jitter_hardly_moves_the_cost() {
    let (mut log, mut random) = (Log::on(DISK), fastrand::Rng::with_seed(1));
    for _ in 0..200 {
        log.disk.0 = 0.016 + 0.008 * random.f64();
        log.serve(random.usize(1..4));
        let [batch, command] = log.costs();
        assert!(
            (15.0..25.0).contains(&batch) && (0.5..1.5).contains(&command),
            "{batch} {command}"
        );
    }
}

#[test]
fn the_limit_is_what_the_log_applies_within_the_delay_or_in_two_batches() {
    for (disk, capacity, limit) in [
        (Disk(0.001, 0.000_01), 41_830, 8_192),
        (Disk(0.001, 0.000_25), 1_961, 981),
        (Disk(0.005, 0.000_25), 1_905, 953),
        (DISK, 455, 228),
        (Disk(0.030, 0.001), 455, 300),
        (Disk(0.100, 0.001), 375, 300),
    ] {
        let mut log = Log::at_its_limit(disk);
        // To the fastest disk, two batches are only a burst.
        for _ in 0..20 {
            log.offer(Request::of("a"), 512);
            log.apply();
        }
        let status = log.status();
        assert_eq!(status.capacity.map(|it| it.round() as u32), Some(capacity), "{}", disk.0);
        assert!(status.limit.abs_diff(limit) <= 1, "{}: {}", disk.0, status.limit);
    }
}

#[test]
fn a_queue_far_above_the_limit_is_trimmed_to_it() {
    let mut log = Log::at_its_limit(DISK);
    let refused = log.gate.cut(log.now).refused;
    assert_eq!((refused.len(), log.gate.in_flight_and_limit(log.now)), (2_800 - 228, (228, 228)));
    assert!(refused.iter().all(|(_, refusal)| refusal.was_queued && refusal.max == 228));
}

#[test]
fn only_a_domain_far_above_its_room_in_a_queue_far_above_the_limit_is_trimmed() {
    // The first two batches take 100 of each.
    let behind = |a: usize, b: usize| Log::behind(DISK, &[("a", 100 + a), ("b", 100 + b)]);
    let mut log = behind(400, 56);
    assert_eq!(log.gate.cut(log.now).refused.len(), 0);
    let mut log = behind(228, 400);
    let refused = log.gate.cut(log.now).refused;
    assert_eq!(refused.len(), 400 - 114);
    assert_eq!(refused[0].1.queue_length, 2 * 114, "the other domain has every second turn");
}

#[test]
fn a_known_domain_is_checked_with_its_share() {
    let mut log = Log::at_its_limit(DISK);
    assert_eq!(log.offer(Request { share: 3, ..Request::of("b") }, 150), 150);
    assert_eq!(log.gate.check_known("b", None, log.now), Ok(()));
}

#[test]
fn a_refusal_tells_the_queue_and_when_it_will_be_done() {
    let mut log = Log::at_its_limit(DISK);
    log.apply();
    assert_eq!(log.offer(Request::of("a"), 200), 100);
    log.end(7);
    let refusal = log.refusal(Request::of("a")).expect("all seats are taken");
    let Refusal { budget, max, queue_length, retry_after, was_queued } = refusal;
    assert_eq!((budget, max, queue_length, was_queued), (Budget::Limit, 228, 235, false));
    // 228 requests at 455 a second, and a batch of 160 ms.
    assert_eq!(retry_after.as_millis(), 660);
    assert!(log.gate.check_known("a", None, log.now).is_err());
    assert!(log.gate.check_known("new", None, log.now).is_ok());
}

#[test]
fn requests_and_releases_share_a_batch() {
    let mut log = Log::at_its_limit(DISK);
    log.apply();
    log.end(1_000);
    assert_eq!(log.apply(), (100, 200));

    let mut log = Log::at_its_limit(Disk(0.020, 0.000_1));
    log.end(2_000);
    assert_eq!(log.apply(), (128, 384));
    assert!(log.offer(Request::of("a"), 3_000) < 3_000);
    assert_eq!(log.apply(), (256, 256), "at the limit each gets half");
}

#[test]
fn a_deadline_must_cover_the_batch_in_flight_and_the_next() {
    let mut log = Log::on(DISK);
    assert_eq!(log.least_deadline("a"), 21);
    log.offer(Request::of("a"), 20);
    log.gate.cut(log.now);
    log.pass(0.008);
    log.offer(Request::of("a"), 9);
    log.end(10);
    assert_eq!(log.least_deadline("a"), (48 - 8) + 40);
}

#[test]
fn the_cost_of_an_idle_log_refuses_nothing() {
    let mut log = Log::on(DISK);
    log.pass(0.25);
    let deadline = Some(log.now + Duration::from_millis(1));
    assert_eq!(log.offer(Request { deadline, ..Request::of("a") }, 1), 1);
    assert_eq!(log.apply(), (1, 0));
}

#[test]
fn the_limit_holds_while_requests_wait() {
    let mut log = Log::at_its_limit(DISK);
    log.pass(1.0);
    assert_eq!(log.status().limit, 228);
}

#[test]
fn a_request_that_its_batch_would_outlast_is_refused_at_the_cut() {
    let mut log = Log::on(DISK);
    let deadline = Some(log.now + Duration::from_millis(100));
    assert_eq!(log.offer(Request { deadline, ..Request::of("a") }, 1), 1);
    log.offer(Request::of("a"), 1);
    log.pass(0.080);
    let cut = log.gate.cut(log.now);
    assert_eq!((cut.commands.len(), cut.refused.len()), (1, 1));
    assert_eq!(cut.refused[0].1.max, log.gate.in_flight_and_limit(log.now).1);
}

#[test]
fn the_state_is_shedding_for_a_second_after_a_refusal() {
    let mut log = Log::on(DISK);
    assert_eq!(log.status().state, State::Normal);
    assert!(log.refusal(Request { deadline: Some(log.now), ..Request::of("a") }).is_some());
    log.pass(0.999);
    assert_eq!(log.status().state, State::Shedding);
    log.pass(0.001);
    assert_eq!(log.status().state, State::Normal);
}

#[test]
fn a_batch_stalls_after_the_delay_and_twice_its_usual_time() {
    for (disk, after) in [(DISK, 0.5), (Disk(0.4, 0.0), 0.8)] {
        let mut log = Log::on(disk);
        log.gate.drain();
        log.end(1);
        log.gate.cut(log.now);
        log.pass(after - 0.001);
        assert_eq!((log.status().state, log.status().limit), (State::Normal, 8_192));
        log.pass(0.002);
        assert_eq!((log.status().state, log.status().limit), (State::Stalled, 1_024));
    }
}

#[test]
fn the_gradient_falls_with_the_wait_and_is_forgotten_when_idle() {
    let mut log = Log::on(DISK);
    assert_eq!(log.status().gradient, 1.0);
    log.offer(Request::of("a"), 10);
    log.pass(3.0 * 0.034);
    log.apply();
    assert!((log.status().gradient - 0.5).abs() < 1e-3);
    log.pass(1.0);
    assert_eq!(log.status().gradient, 1.0);
    log.offer(Request::of("a"), 1);
    assert!((log.status().gradient - 0.5).abs() < 1e-3);
}

#[test]
fn no_batch_is_due_while_the_most_are_in_flight() {
    let now = crate::start();
    let settings = Settings { in_flight_max: 2, ..Settings::default() };
    let mut log = Log { gate: Gate::new(settings, now), now, disk: DISK };
    log.gate.set_round_trip(std::time::Duration::from_millis(30));
    for in_flight in 0..=2 {
        log.end(1);
        assert_eq!(log.gate.batches_in_flight(), in_flight);
        assert_eq!(log.gate.ready_at().is_some(), in_flight < 2);
        log.gate.cut(now);
    }
}
