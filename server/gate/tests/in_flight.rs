//! No request stays counted, and no command is lost or doubled, whatever happens in which order.

use crate::order::Command;
use leasehold_gate::{Class, Gate, Request, Settings};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

#[test]
fn in_flight_are_the_requests_that_are_queued_or_in_flight() {
    (0..300).for_each(run);
}

fn run(seed: u64) {
    let mut random = fastrand::Rng::with_seed(seed);
    let settings = Settings {
        delay_max: Duration::from_millis(random.u64(1..500)),
        queue_max: random.usize(1..400),
        batch_max: random.usize(1..20),
        in_flight_max: random.usize(1..4),
    };
    let (domains, mut now) = (random.choice([2, 5, 2_000]).expect("three"), crate::start());
    let mut gate = Gate::new(settings, now);
    gate.set_round_trip(Duration::from_millis(random.choice([0, 30, 900]).expect("three")));
    let (mut requests, mut others) = (BTreeSet::new(), BTreeSet::new());
    let (mut places, mut flights) = (Vec::new(), BTreeMap::new());
    for number in 0..3_000 {
        now += Duration::from_micros(random.choice([0, 10, 1_000, 30_000]).expect("four"));
        let mut leave = |command: Command| {
            let was_request = requests.remove(&command.0);
            assert!(was_request || others.remove(&command.0), "seed {seed}: it left twice");
            usize::from(was_request)
        };
        match random.u32(0..200) {
            0 => gate.drain().into_iter().for_each(|command| _ = leave(command)),
            1..=15 if !places.is_empty() => {
                let place = &places[places.len() - 1 - random.usize(..places.len().min(30))];
                gate.withdraw(place).map(leave);
            }
            16..=35 if gate.ready_at().is_some() => {
                let cut = gate.cut(now);
                assert!(cut.commands.len() <= settings.batch_max, "seed {seed}");
                cut.refused.into_iter().for_each(|(command, _)| assert_eq!(leave(command), 1));
                if !cut.commands.is_empty() {
                    flights.insert(cut.number, cut.commands.into_iter().map(leave).sum::<usize>());
                }
            }
            36..=55 => {
                // Also one that is unknown, or settled already.
                let batch = random.choice(flights.keys().copied().chain([0]).collect::<Vec<_>>());
                flights.remove(&batch.expect("at least one"));
                gate.settle(batch.expect("at least one"), random.u32(0..10) > 0, now);
            }
            56..=65 => {
                let class = if random.bool() { Class::Release } else { Class::Background };
                others.extend(gate.push(class, Command(number, 1), now).ok().map(|()| number));
            }
            _ => {
                let domain = random.u32(0..domains).min(random.u32(0..domains)).to_string();
                let request = Request {
                    domain: &domain,
                    share: random.u32(0..4),
                    strict: random.u32(0..9) == 0,
                    deadline: random
                        .bool()
                        .then(|| now + Duration::from_millis(random.u64(0..900))),
                    exempt: random.u32(0..9) == 0,
                    after_releases: random.u32(0..9) == 0,
                    can_only_queue: random.bool(),
                };
                if let Ok(place) = gate.offer(&request, Command(number, 1), now) {
                    places.push(place);
                    requests.insert(number);
                }
            }
        }
        let in_flight = requests.len() + flights.values().sum::<usize>();
        assert_eq!(
            (gate.in_flight_and_limit(now).0, gate.queued()),
            (in_flight, requests.len() + others.len()),
            "seed {seed}"
        );
        assert!(requests.len() <= 2 * settings.queue_max, "seed {seed}");
        let waits = gate.queued() > 0 && flights.is_empty();
        assert!(
            !waits || gate.ready_at().is_some(),
            "seed {seed}: nothing would cut the next batch"
        );
    }
    gate.drain();
    flights.into_keys().for_each(|batch| gate.settle(batch, true, now));
    let status = gate.status(now + Duration::from_secs(3));
    assert!(status.in_flight == 0 && status.domains.is_empty(), "seed {seed}: {status:?}");
}
