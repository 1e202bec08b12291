//! Three machines start a job every five minutes, each by its own clock. The job has an at-least time
//! of a minute, and neither a period nor an alert.

use super::{DAY_MS, START_MS, apply, new_table};
use leasehold_core::{LockTable, Outcome};
use leasehold_harness::{Random, by_tier};
use std::ops::Range;

const TICKS: u64 = 200;
const TICK_MS: u64 = 300_000;
const AT_LEAST_MS: u64 = 60_000;
const YEAR_MS: u64 = 365 * DAY_MS;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Trouble {
    /// The machines' clocks are up to two minutes off, either way.
    Skew,
    /// A fifth of the requests take up to 200 s.
    Delay,
    /// A tenth of the answers are lost, and a tenth of the runs crash.
    Loss,
    /// One machine is a year ahead, for the second quarter of the ticks.
    CallerAhead,
    /// The service is a year ahead, for some time in the second half.
    ServiceAhead,
}
use Trouble::{CallerAhead, Delay, Loss, ServiceAhead, Skew};

/// The clocks that the rule can use. The controls take one away.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Clocks {
    Both,
    /// No request says when it was due.
    OnlyService,
    /// The service's dates are a day apart.
    OnlyCaller,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct Tally {
    ran_twice: usize,
    missed: usize,
    withdrawn: usize,
}

struct Ask {
    /// The true time of its arrival, from the start.
    arrives_ms: u64,
    due_at_ms: u64,
    tick: u64,
}

fn draw_asks(troubles: &[Trouble], random: &mut Random) -> Vec<Ask> {
    let skew_max_ms = if troubles.contains(&Skew) { 240_000 } else { 2_000 };
    let mut asks = Vec::new();
    for machine in 0..3 {
        let behind_ms = random.below(skew_max_ms);
        for tick in 0..TICKS {
            let due_ms = tick * TICK_MS + random.below(1_000);
            let is_delayed = troubles.contains(&Delay) && random.chance(20);
            let is_ahead =
                troubles.contains(&CallerAhead) && machine == 0 && (50..100).contains(&tick);
            asks.push(Ask {
                arrives_ms: due_ms
                    + behind_ms
                    + random.below(if is_delayed { 200_000 } else { 100 }),
                due_at_ms: START_MS + due_ms + if is_ahead { YEAR_MS } else { 0 },
                tick,
            });
        }
    }
    asks.sort_by_key(|ask| ask.arrives_ms);
    asks
}

/// It begins after the caller's clock is right again. The rule needs one of the two.
fn draw_time_ahead(troubles: &[Trouble], random: &mut Random) -> Range<u64> {
    let from_ms = 105 * TICK_MS + random.below(40 * TICK_MS);
    let length_ms = if troubles.contains(&ServiceAhead) { random.below(40 * TICK_MS) } else { 0 };
    from_ms..from_ms + length_ms
}

/// Tries to start a run after a sweep, and returns its token. Its lease has the same number.
fn try_run(table: &mut LockTable, date_ms: u64, due_at_ms: Option<u64>) -> Option<u64> {
    apply(table, date_ms, "sweep 100");
    let token = table.last_token().0 + 1;
    let due = crate::print::optional("due", due_at_ms);
    let text = format!("acquire j by=m lease={token:x} req=r{token} job least={AT_LEAST_MS}{due}");
    matches!(apply(table, date_ms, &text), Outcome::Granted { .. }).then_some(token)
}

fn simulate(troubles: &[Trouble], clocks: Clocks, random: &mut Random, tally: &mut Tally) {
    let time_ahead = draw_time_ahead(troubles, random);
    let mut table = new_table();
    let mut runs = [0; TICKS as usize];
    // The time and the command that will end the live grant.
    let mut end: Option<(u64, String)> = None;
    for (nth, ask) in (0..).zip(draw_asks(troubles, random)) {
        let date_at = |true_ms: u64| match clocks {
            Clocks::OnlyCaller => START_MS + nth * DAY_MS,
            _ => START_MS + true_ms + if time_ahead.contains(&true_ms) { YEAR_MS } else { 0 },
        };
        if let Some((at_ms, text)) = end.take_if(|(at_ms, _)| *at_ms <= ask.arrives_ms) {
            apply(&mut table, date_at(at_ms), &text);
        }
        let due_at_ms = (clocks != Clocks::OnlyService).then_some(ask.due_at_ms);
        let Some(token) = try_run(&mut table, date_at(ask.arrives_ms), due_at_ms) else { continue };
        let mut is_lost = || troubles.contains(&Loss) && random.chance(10);
        if is_lost() {
            tally.withdrawn += 1;
            end = Some((ask.arrives_ms + 15_000, format!("withdraw j r{token} by=m")));
            continue;
        }
        runs[ask.tick as usize] += 1;
        end = Some(match is_lost() {
            true => (ask.arrives_ms + 10_000, format!("expire {token:x}")),
            false => (ask.arrives_ms + 200, format!("finish j {token} succeeded")),
        });
    }
    assert_eq!(table.sound(), []);
    tally.ran_twice += runs.iter().filter(|count| **count > 1).count();
    tally.missed += runs.iter().filter(|count| **count == 0).count();
}

fn tally_of(troubles: &[Trouble], clocks: Clocks, random: &mut Random) -> Tally {
    let mut tally = Tally::default();
    (0..by_tier(10, 50)).for_each(|_| simulate(troubles, clocks, random, &mut tally));
    tally
}

#[test]
fn each_tick_runs_exactly_once_under_wrong_clocks_and_delays() {
    let mut random = Random::new(Random::seed_from_environment());
    let cases: [&[Trouble]; 5] =
        [&[], &[Skew], &[Delay], &[CallerAhead, ServiceAhead], &[ServiceAhead, Skew, Delay]];
    for troubles in cases {
        assert_eq!(tally_of(troubles, Clocks::Both, &mut random), Tally::default(), "{troubles:?}");
    }
}

#[test]
fn only_a_lost_answer_costs_a_tick_and_none_runs_twice() {
    let mut random = Random::new(Random::seed_from_environment());
    for troubles in [&[Loss][..], &[Loss, Skew, Delay]] {
        let tally = tally_of(troubles, Clocks::Both, &mut random);
        assert!(tally.ran_twice == 0 && tally.missed <= tally.withdrawn, "{troubles:?}: {tally:?}");
    }
}

#[test]
fn ticks_run_twice_without_either_clock_or_if_both_fail() {
    let mut random = Random::new(Random::seed_from_environment());
    for (troubles, clocks) in [
        (&[Skew][..], Clocks::OnlyService),
        (&[Delay], Clocks::OnlyService),
        (&[CallerAhead], Clocks::OnlyCaller),
        (&[CallerAhead, Delay], Clocks::Both),
    ] {
        let tally = tally_of(troubles, clocks, &mut random);
        assert!(tally.ran_twice > 0 && tally.missed == 0, "{troubles:?}, {clocks:?}: {tally:?}");
    }
}

/// Two instances ask each second, with clocks that are up to ten minutes apart.
#[test]
fn pollers_keep_the_at_least_time_between_their_runs() {
    let mut random = Random::new(Random::seed_from_environment());
    for _ in 0..by_tier(2, 10) {
        let ahead_ms = [0, random.below(600_000)];
        let mut table = new_table();
        let mut starts_ms = Vec::new();
        for now_ms in (START_MS..).step_by(1_000).take(6_000) {
            for ahead_ms in random.shuffled(ahead_ms) {
                if let Some(token) = try_run(&mut table, now_ms, Some(now_ms + ahead_ms)) {
                    apply(&mut table, now_ms, &format!("finish j {token} succeeded"));
                    starts_ms.push(now_ms);
                }
            }
        }
        // The instance that is ahead is never due near an earlier run of the other.
        let gaps_ms = Vec::from_iter(starts_ms.array_windows().map(|[first, next]| next - first));
        assert_eq!(gaps_ms, [AT_LEAST_MS; 99], "with clocks {ahead_ms:?}");
    }
}
