//! Workloads of simulated hours. Times are in seconds.

use super::*;

const STEP: f64 = STEP_MS as f64 / 1e3;
const HOUR: f64 = 3_600.0;

/// When a hold begins, and how long it lasts.
type Hold = (f64, f64);

fn arrivals(rng: &mut fastrand::Rng, rate: f64, time: std::ops::Range<f64>) -> Vec<f64> {
    let mut at = time.start;
    let next = || {
        at += -(1.0 - rng.f64()).ln() / rate;
        (at < time.end).then_some(at)
    };
    std::iter::from_fn(next).collect()
}

fn steady(rng: &mut fastrand::Rng, rate: f64, time: std::ops::Range<f64>, hold: f64) -> Vec<Hold> {
    arrivals(rng, rate, time).into_iter().map(|at| (at, hold * (0.5 + rng.f64()))).collect()
}

/// The end of each step in which the holders count as slow.
fn slowdowns(mut holds: Vec<Hold>, length: f64) -> Vec<(f64, Slowdown)> {
    holds.sort_by(|one, other| one.0.total_cmp(&other.0));
    let steps = (length / STEP) as usize;
    let mut released = vec![Histogram::default(); steps];
    for (began, held) in &holds {
        if let Some(step) = released.get_mut(((began + held) / STEP) as usize) {
            step.record_wait(Duration::from_secs_f64(*held));
        }
    }
    let token_at = |time: f64| holds.partition_point(|(began, _)| *began < time);
    let mut monitor = HoldMonitor::default();
    let mut found = Vec::new();
    for (step, released) in released.iter().enumerate() {
        let now = (step + 1) as f64 * STEP;
        monitor.judge(released, token_at(now - STEP) as u64, |token| {
            let live = holds[token as usize..token_at(now)].iter().filter(|it| it.0 + it.1 > now);
            live.map(|(began, _)| Duration::from_secs_f64(now - began)).collect()
        });
        found.extend(monitor.slowdown.map(|slowdown| (now, slowdown)));
    }
    found
}

#[test]
fn healthy_workloads_raise_nothing() {
    for seed in 0..3 {
        let rng = &mut fastrand::Rng::with_seed(seed);
        let all = 0.0..4.0 * HOUR;
        let mut stories = Vec::new();
        for rate in [1.2, 8.0] {
            let batch = steady(rng, 10.0, HOUR..2.0 * HOUR, 5.0);
            stories.push((
                "a batch beside the day's work",
                [steady(rng, rate, all.clone(), 0.02), batch].concat(),
            ));
            let long = steady(rng, rate / 2.0, all.clone(), 30.0);
            stories.push((
                "short and long jobs",
                [steady(rng, rate, all.clone(), 0.02), long].concat(),
            ));
        }
        let night = steady(rng, 10.0, HOUR + 60.0..2.0 * HOUR, 5.0);
        stories.push((
            "a batch after the day's work",
            [steady(rng, 8.0, 0.0..HOUR, 0.02), night].concat(),
        ));
        stories.push(("long jobs wake the domain", steady(rng, 5.0, HOUR..2.0 * HOUR, 600.0)));
        let long_lived = vec![(1.0, 9.0 * HOUR); 70];
        stories.push((
            "the traffic ends beside long-lived locks",
            [steady(rng, 8.0, 0.0..HOUR, 0.02), long_lived].concat(),
        ));
        stories.push(("eight workers with some long jobs", workers(rng, 8, all.end)));
        for (story, holds) in stories {
            assert_eq!(slowdowns(holds, all.end), [], "{story}, seed {seed}");
        }
    }
}

/// Each worker takes its next job at once. One job in ten takes about half a minute.
fn workers(rng: &mut fastrand::Rng, count: usize, length: f64) -> Vec<Hold> {
    let mut holds = Vec::new();
    for _ in 0..count {
        let mut at = 0.0;
        while at < length {
            let held = (0.5 + rng.f64()) * if rng.f64() < 0.1 { 30.0 } else { 0.02 };
            holds.push((at, held));
            at += held;
        }
    }
    holds
}

#[test]
fn a_slowdown_is_told_with_its_size_from_its_second_step_until_its_end() {
    let rng = &mut fastrand::Rng::with_seed(0);
    let phases = [(0.0..100.0, 0.02), (100.0..1_000.0, 2.0), (1_000.0..1_200.0, 0.02)];
    let holds = phases.into_iter().flat_map(|(time, hold)| steady(rng, 8.0, time, hold)).collect();
    let found = slowdowns(holds, 1_200.0);
    assert_eq!((found[0].0, found.len()), (120.0, 89));
    assert!(found.iter().all(|(_, it)| !it.is_frozen && (70.0..140.0).contains(&it.times())));
}

#[test]
fn a_freeze_is_told_although_no_hold_ends() {
    let rng = &mut fastrand::Rng::with_seed(0);
    let stuck = vec![(100.0, HOUR); 6];
    let found = slowdowns([steady(rng, 8.0, 0.0..100.0, 0.02), stuck].concat(), 200.0);
    assert_eq!((found[0].0, found.len()), (120.0, 9));
    assert_eq!((found[8].1.is_frozen, found[8].1.now), (true, Duration::from_secs(100)));
}

#[test]
fn slow_holds_become_the_norm_after_an_hour() {
    let rng = &mut fastrand::Rng::with_seed(0);
    let holds = [steady(rng, 8.0, 0.0..100.0, 0.02), steady(rng, 8.0, 100.0..2.0 * HOUR, 2.0)];
    let last = slowdowns(holds.concat(), 2.0 * HOUR).pop();
    assert_eq!(last.map(|(at, _)| at), Some(100.0 + HOUR));
}

#[test]
fn the_concern_offers_the_command_only_for_a_name_that_a_shell_leaves_alone() {
    let [usual, now, commit] = [20, 2_000, 1].map(Duration::from_millis);
    let of =
        |domain| concern(domain, Some(Slowdown { usual, now, is_frozen: false }), None, commit);
    let plain = of("payments").expect("they are slow");
    assert!(plain.message.contains("100 times slower than usual"), "{}", plain.message);
    assert_eq!(plain.command.as_deref(), Some("leasehold domains set payments --hold-target TIME"));
    assert_eq!(of("$(x)").expect("they are slow").command, None);
    assert_eq!(concern("payments", None, None, commit), None);
}
