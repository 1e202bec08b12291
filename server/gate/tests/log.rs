//! A log that a test drives batch by batch.

use crate::model::Disk;
use crate::order::Command;
use leasehold_gate::{Class, Gate, Refusal, Request, Settings, Status};
use std::time::{Duration, Instant};

/// At the limit, a batch has 100 requests and takes 220 ms. With a whole millisecond a command,
/// rounding would decide between 99 and 100.
pub(crate) const DISK: Disk = Disk(0.020, 0.000_999);

pub(crate) struct Log {
    pub(crate) gate: Gate<Command>,
    pub(crate) now: Instant,
    pub(crate) disk: Disk,
}

impl Log {
    pub(crate) fn new(disk: Disk) -> Self {
        let now = crate::start();
        Self { gate: Gate::new(Settings::default(), now), now, disk }
    }

    /// Has seen batches of two sizes, which tell the two costs apart.
    pub(crate) fn on(disk: Disk) -> Self {
        let mut log = Self::new(disk);
        [2, 10, 2, 10, 2, 10].into_iter().for_each(|requests| log.serve(requests));
        log
    }

    /// Has left requests of the domain `a` behind until the limit applies.
    pub(crate) fn at_its_limit(disk: Disk) -> Self {
        Self::behind(disk, &[("a", 3_000)])
    }

    /// Has applied two batches of these requests, by domain.
    pub(crate) fn behind(disk: Disk, requests: &[(&str, usize)]) -> Self {
        let mut log = Self::on(disk);
        requests.iter().for_each(|(domain, count)| _ = log.offer(Request::of(domain), *count));
        for _ in 0..2 {
            assert_eq!(log.status().capacity, None);
            log.apply();
        }
        log
    }

    pub(crate) fn pass(&mut self, seconds: f64) {
        self.now += Duration::from_secs_f64(seconds);
    }

    /// Returns how many were admitted.
    pub(crate) fn offer(&mut self, request: Request<'_>, count: usize) -> usize {
        (0..count).filter(|_| self.gate.offer(&request, Command(1, 1), self.now).is_ok()).count()
    }

    pub(crate) fn end(&mut self, count: usize) {
        for _ in 0..count {
            self.gate.push(Class::Release, Command(0, 1), self.now).expect("there is room");
        }
    }

    /// Applies one batch. Returns its requests and its releases.
    pub(crate) fn apply(&mut self) -> (usize, usize) {
        let cut = self.gate.cut(self.now);
        let requests = cut.commands.iter().filter(|command| command.0 == 1).count();
        let releases = cut.commands.len() - requests;
        self.pass(self.disk.0 + self.disk.1 * (1.4 * requests as f64 + 0.6 * releases as f64));
        self.gate.settle(cut.number, true, self.now);
        (requests, releases)
    }

    pub(crate) fn serve(&mut self, requests: usize) {
        self.offer(Request::of("a"), requests);
        self.end(requests);
        self.apply();
    }

    pub(crate) fn status(&mut self) -> Status {
        self.gate.status(self.now)
    }

    /// Of a batch and of a command, in milliseconds.
    pub(crate) fn costs(&mut self) -> [f64; 2] {
        let status = self.status();
        [status.batch_cost, status.command_cost]
            .map(|cost| (cost.as_secs_f64() * 1e5).round() / 1e2)
    }

    /// After a change, the errors of the last batches add a little.
    #[track_caller]
    pub(crate) fn assert_costs_near(&mut self, wanted: [f64; 2]) {
        let costs = self.costs();
        assert!((0..2).all(|at| (1.0..1.05).contains(&(costs[at] / wanted[at]))), "{costs:?}");
    }

    pub(crate) fn refusal(&mut self, request: Request<'_>) -> Option<Refusal> {
        self.gate.check(&request, self.now).err()
    }

    /// The least deadline that passes, in whole milliseconds.
    pub(crate) fn least_deadline(&mut self, domain: &str) -> u64 {
        let fits = |ms: &u64| {
            let deadline = self.now + Duration::from_micros(ms * 1_000 + 500);
            self.gate.check_known(domain, Some(deadline), self.now).is_ok()
        };
        (0..5_000).find(fits).expect("it has a seat")
    }
}
