//! A log behind the gate, and clients that arrive in an open loop and release what they get.

use leasehold_gate::{Class, Gate, Place, Request, Settings, Work};
use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::ops::Range;
use std::time::Duration;

/// The seconds of a batch, and of an average command in it.
#[derive(Clone, Copy)]
pub(crate) struct Disk(pub(crate) f64, pub(crate) f64);

impl Disk {
    /// Cycles a second in the largest batches.
    pub(crate) fn capacity(self) -> f64 {
        256.0 / (self.0 + 512.0 * self.1)
    }
}

#[derive(Clone)]
pub(crate) struct Load {
    pub(crate) request: Request<'static>,
    pub(crate) times: Vec<f64>,
    /// What the client sends as its deadline.
    pub(crate) timeout: Option<f64>,
}

impl Load {
    pub(crate) fn at(domain: &'static str, times: Vec<f64>) -> Self {
        Self { request: Request::of(domain), times, timeout: None }
    }

    /// Poisson arrivals.
    pub(crate) fn steady(domain: &'static str, rate: f64, during: Range<f64>) -> Self {
        let mut random = fastrand::Rng::with_seed(domain.bytes().map(u64::from).sum());
        let next = |at: &f64| Some(at - (1.0 - random.f64()).ln() / rate);
        let times = std::iter::successors(Some(during.start), next);
        Self::at(domain, times.take_while(|at| *at < during.end).collect())
    }
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Fate {
    Open,
    /// After so many seconds.
    Served(f64),
    Refused,
    RefusedLater,
}

/// What became of the requests of one load, with their times of arrival.
pub(crate) struct Fates(Vec<(f64, Fate)>);

impl Fates {
    pub(crate) fn count(&self, during: &Range<f64>, is: impl Fn(Fate) -> bool) -> f64 {
        self.0.iter().filter(|(at, fate)| during.contains(at) && is(*fate)).count() as f64
    }

    /// Requests a second that were served within `deadline`.
    pub(crate) fn goodput(&self, during: &Range<f64>, deadline: f64) -> f64 {
        self.count(during, |fate| matches!(fate, Fate::Served(took) if took <= deadline))
            / (during.end - during.start)
    }

    pub(crate) fn unserved(&self, during: &Range<f64>) -> f64 {
        self.count(during, |fate| !matches!(fate, Fate::Served(_)))
    }

    pub(crate) fn p99(&self, during: &Range<f64>) -> f64 {
        let took = |(at, fate): &(f64, Fate)| match fate {
            Fate::Served(took) if during.contains(at) => Some(*took),
            _ => None,
        };
        let mut all: Vec<f64> = self.0.iter().filter_map(took).collect();
        all.sort_by(f64::total_cmp);
        all.get(all.len() * 99 / 100).copied().unwrap_or(f64::NAN)
    }
}

/// A request by its load and number, or a release.
struct Command(Option<(usize, usize)>);

impl Work for Command {
    fn bytes(&self) -> usize {
        100
    }
}

/// Another rule for the limit, in front of a gate that has none.
pub(crate) trait Limiter {
    fn limit(&self) -> usize;
    /// A batch of `requests` has taken `service`, after they had waited `wait` on average.
    fn learn(&mut self, requests: usize, wait: f64, service: f64, in_flight: usize);
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Applied,
    Arrives(usize, usize),
    TimesOut(usize, usize),
    Release,
    Alarm,
}

/// The network gets faster, and the gate is told later.
#[derive(Clone, Copy)]
pub(crate) struct Recovery {
    pub(crate) at: f64,
    pub(crate) measured_at: f64,
    pub(crate) round_trip: f64,
}

pub(crate) struct Model<'a> {
    pub(crate) disk: &'a dyn Fn(f64) -> Disk,
    /// Each sync takes up to this part more or less.
    pub(crate) jitter: f64,
    /// The seconds that a batch travels, while the disk is free for the next.
    pub(crate) round_trip: f64,
    pub(crate) recovery: Option<Recovery>,
    pub(crate) rival: Option<Box<dyn Limiter>>,
}

impl<'a> Model<'a> {
    pub(crate) fn new(disk: &'a dyn Fn(f64) -> Disk) -> Self {
        Self { disk, jitter: 0.1, round_trip: 0.0, recovery: None, rival: None }
    }

    pub(crate) fn run(mut self, loads: &[Load]) -> Vec<Fates> {
        let start = crate::start();
        let mut settings = Settings::default();
        if self.rival.is_some() {
            settings.delay_max = Duration::from_secs(3_600);
        }
        let (mut gate, mut random) = (Gate::new(settings, start), fastrand::Rng::with_seed(7));
        gate.set_round_trip(Duration::from_secs_f64(self.round_trip));
        let nanos = |seconds: f64| (seconds * 1e9) as u64;
        let mut events = BinaryHeap::new();
        let mut fates: Vec<Vec<(f64, Fate)>> = Vec::new();
        for (load, Load { times, .. }) in loads.iter().enumerate() {
            let arrives =
                |(nth, at): (usize, &f64)| Reverse((nanos(*at), Event::Arrives(load, nth)));
            events.extend(times.iter().enumerate().map(arrives));
            fates.push(times.iter().map(|at| (*at, Fate::Open)).collect());
        }
        let mut places: Vec<Vec<Option<Place>>> =
            fates.iter().map(|it| vec![None; it.len()]).collect();
        let (mut flights, mut alarm) = (VecDeque::new(), None);
        let mut disk_free = 0;
        while let Some(Reverse((ns, event))) = events.pop() {
            let (now, at) = (start + Duration::from_nanos(ns), ns as f64 / 1e9);
            match event {
                Event::Arrives(load, nth) => {
                    let Load { request, timeout, .. } = loads[load];
                    let deadline = timeout.map(|it| now + Duration::from_secs_f64(it));
                    let is_full = self
                        .rival
                        .as_ref()
                        .is_some_and(|it| gate.in_flight_and_limit(now).0 >= it.limit());
                    let mut offer = || {
                        gate.offer(
                            &Request { deadline, ..request },
                            Command(Some((load, nth))),
                            now,
                        )
                        .ok()
                    };
                    places[load][nth] = if is_full { None } else { offer() };
                    if places[load][nth].is_none() {
                        fates[load][nth].1 = Fate::Refused;
                    } else if let Some(timeout) = timeout {
                        events.push(Reverse((ns + nanos(timeout), Event::TimesOut(load, nth))));
                    }
                }
                Event::TimesOut(load, nth) => {
                    if places[load][nth].as_ref().and_then(|it| gate.withdraw(it)).is_some() {
                        fates[load][nth].1 = Fate::RefusedLater;
                    }
                }
                Event::Release => {
                    gate.push(Class::Release, Command(None), now).expect("it has room")
                }
                Event::Applied => {
                    let (number, cut, commands): (u64, f64, Vec<Command>) =
                        flights.pop_front().expect("one is");
                    let (mut requests, mut waits) = (0, 0.0);
                    for (load, nth) in commands.into_iter().filter_map(|command| command.0) {
                        let (arrived, fate) = &mut fates[load][nth];
                        *fate = Fate::Served(at - *arrived);
                        (requests, waits) = (requests + 1, waits + cut - *arrived);
                        events.push(Reverse((ns + nanos(0.000_3), Event::Release)));
                    }
                    if let Some(rival) = self.rival.as_mut().filter(|_| requests > 0) {
                        rival.learn(
                            requests,
                            waits / requests as f64,
                            at - cut,
                            gate.in_flight_and_limit(now).0,
                        );
                    }
                    gate.settle(number, true, now);
                    if let Some(recovery) = self.recovery.filter(|it| at >= it.measured_at) {
                        gate.set_round_trip(Duration::from_secs_f64(recovery.round_trip));
                    }
                }
                Event::Alarm => alarm = None,
            }
            while let Some(ready_at) = gate.ready_at() {
                if ready_at > now {
                    if alarm.is_none_or(|set| ready_at < set) {
                        alarm = Some(ready_at);
                        events.push(Reverse(((ready_at - start).as_nanos() as u64, Event::Alarm)));
                    }
                    break;
                }
                let cut = gate.cut(now);
                for (load, nth) in cut.refused.into_iter().filter_map(|(command, _)| command.0) {
                    fates[load][nth].1 = Fate::RefusedLater;
                }
                if !cut.commands.is_empty() {
                    let Disk(sync, each) = (self.disk)(at);
                    let sync = sync * (1.0 + self.jitter * (2.0 * random.f64() - 1.0));
                    // Not quite the ratio that the gate assumes.
                    let size = |command: &Command| if command.0.is_some() { 1.3 } else { 0.7 };
                    let takes = sync + each * cut.commands.iter().map(size).sum::<f64>();
                    disk_free = ns.max(disk_free) + nanos(takes);
                    let recovery = self.recovery.filter(|it| at >= it.at);
                    let round_trip = recovery.map_or(self.round_trip, |it| it.round_trip);
                    events.push(Reverse((disk_free + nanos(round_trip), Event::Applied)));
                    flights.push_back((cut.number, at, cut.commands));
                }
            }
        }
        assert_eq!(
            (gate.in_flight_and_limit(start).0, gate.queued()),
            (0, 0),
            "every seat is free at the end"
        );
        fates.into_iter().map(Fates).collect()
    }
}
