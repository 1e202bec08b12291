//! What the gate learns from batches of known times, and what it then tells and refuses.

use crate::model::Disk;
use crate::order::Command;
use leasehold_gate::{Budget, Class, Gate, Refusal, Request, Settings, State, Status};
use std::time::{Duration, Instant};

/// At the limit, a batch has 100 requests and takes 220 ms. With a whole millisecond a command,
/// rounding would decide between 99 and 100.
const DISK: Disk = Disk(0.020, 0.000_999);

struct Log {
    gate: Gate<Command>,
    now: Instant,
    disk: Disk,
}

impl Log {
    /// Has seen batches of two sizes, which tell the two costs apart.
    fn on(disk: Disk) -> Self {
        let now = crate::start();
        let mut log = Self { gate: Gate::new(Settings::default(), now), now, disk };
        [2, 10, 2, 10, 2, 10].into_iter().for_each(|requests| log.serve(requests));
        log
    }

    /// Has left requests of the domain `a` behind until the limit applies.
    fn at_its_limit(disk: Disk) -> Self {
        let mut log = Self::on(disk);
        log.offer(Request::of("a"), 3_000);
        for _ in 0..2 {
            assert_eq!(log.status().capacity, None);
            log.apply();
        }
        log
    }

    fn pass(&mut self, seconds: f64) {
        self.now += Duration::from_secs_f64(seconds);
    }

    /// Returns how many were admitted.
    fn offer(&mut self, request: Request<'_>, count: usize) -> usize {
        (0..count).filter(|_| self.gate.offer(&request, Command(1, 1), self.now).is_ok()).count()
    }

    fn end(&mut self, count: usize) {
        for _ in 0..count {
            self.gate.push(Class::End, Command(0, 1), self.now).expect("there is room");
        }
    }

    /// Applies one batch. Returns its requests and its ends.
    fn apply(&mut self) -> (usize, usize) {
        let cut = self.gate.cut(self.now);
        let requests = cut.commands.iter().filter(|command| command.0 == 1).count();
        let ends = cut.commands.len() - requests;
        self.pass(self.disk.0 + self.disk.1 * (1.4 * requests as f64 + 0.6 * ends as f64));
        self.gate.settle(cut.number, true, self.now);
        (requests, ends)
    }

    fn serve(&mut self, requests: usize) {
        self.offer(Request::of("a"), requests);
        self.end(requests);
        self.apply();
    }

    fn status(&mut self) -> Status {
        self.gate.status(self.now)
    }

    /// Of a batch and of a command, in milliseconds.
    fn costs(&mut self) -> [f64; 2] {
        let status = self.status();
        [status.batch_cost, status.command_cost]
            .map(|cost| (cost.as_secs_f64() * 1e5).round() / 1e2)
    }

    /// After a change, the errors of the last batches add a little.
    #[track_caller]
    fn assert_costs_near(&mut self, wanted: [f64; 2]) {
        let costs = self.costs();
        assert!((0..2).all(|at| (1.0..1.05).contains(&(costs[at] / wanted[at]))), "{costs:?}");
    }

    fn refusal(&mut self, request: Request<'_>) -> Option<Refusal> {
        self.gate.check(&request, self.now).err()
    }

    /// The least deadline that passes, in whole milliseconds.
    fn least_deadline(&mut self, domain: &str) -> u64 {
        let fits = |ms: &u64| {
            let deadline = self.now + Duration::from_micros(ms * 1_000 + 500);
            self.gate.check_known(domain, Some(deadline), self.now).is_ok()
        };
        (0..5_000).find(fits).expect("it has a seat")
    }
}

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
fn a_small_change_is_followed_after_two_batches() {
    let mut log = Log::on(Disk(0.100, 0.001));
    log.disk = Disk(0.150, 0.001_5);
    [10, 10].into_iter().for_each(|requests| log.serve(requests));
    assert_eq!(log.costs(), [150.0, 1.5]);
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
        let status = Log::at_its_limit(disk).status();
        assert_eq!(status.capacity.map(|it| it.round() as u32), Some(capacity), "{}", disk.0);
        assert!(status.limit.abs_diff(limit) <= 1, "{}: {}", disk.0, status.limit);
    }
}

#[test]
fn a_queue_far_above_the_limit_loses_its_newest_requests() {
    let mut log = Log::at_its_limit(DISK);
    let refused = log.gate.cut(log.now).refused;
    assert_eq!((refused.len(), log.gate.seats(log.now)), (2_800 - 228, (228, 228)));
    assert!(refused.iter().all(|(_, refusal)| refusal.was_queued && refusal.max == 228));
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
fn requests_and_ends_share_a_batch() {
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
fn a_request_that_its_batch_would_outlast_is_refused_at_the_cut() {
    let mut log = Log::on(DISK);
    let deadline = Some(log.now + Duration::from_millis(100));
    assert_eq!(log.offer(Request { deadline, ..Request::of("a") }, 1), 1);
    log.pass(0.080);
    let cut = log.gate.cut(log.now);
    assert_eq!((cut.commands.len(), cut.refused.len()), (0, 1));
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
    for in_flight in 0..=2 {
        log.end(1);
        assert_eq!(log.gate.batches_in_flight(), in_flight);
        assert_eq!(log.gate.ready_at().is_some(), in_flight < 2);
        log.gate.cut(now);
    }
}

#[test]
fn a_flood_is_named_only_beside_a_calm_domain() {
    for (calm, flood, budget) in [
        ("calm", "a", Budget::Share("a".into())),
        (Request::NO_DOMAIN, "a", Budget::Limit),
        ("calm", Request::NO_DOMAIN, Budget::Limit),
    ] {
        let mut log = Log::on(DISK);
        for _ in 0..20 {
            log.offer(Request::of(calm), 1);
            log.offer(Request::of(flood), 300);
            log.apply();
        }
        log.offer(Request::of(flood), 300);
        assert_eq!(log.refusal(Request::of(flood)).map(|it| it.budget), Some(budget));
        let domains = log.status().domains;
        let floods: Vec<_> = domains.iter().take(2).map(|it| (&*it.domain, it.floods)).collect();
        assert_eq!(floods, [(flood, true), (calm, false)]);
    }
}

#[test]
fn demand_counts_refusals_and_halves_in_a_quarter_of_a_second() {
    let now = crate::start();
    let mut log = Log { gate: Gate::new(Settings::default(), now), now, disk: DISK };
    assert_eq!(log.offer(Request { deadline: Some(now), ..Request::of("a") }, 100), 0);
    for (seconds, demand) in [(0.25, &[200.0][..]), (0.5, &[50.0]), (1.25, &[])] {
        log.pass(seconds);
        assert_eq!(log.status().domains.iter().map(|it| it.demand).collect::<Vec<_>>(), demand);
    }
}

#[test]
fn only_so_many_domains_without_a_seat_are_remembered() {
    for is_served in [false, true] {
        let now = crate::start();
        let mut log = Log { gate: Gate::new(Settings::default(), now), now, disk: Disk(0.0, 0.0) };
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
