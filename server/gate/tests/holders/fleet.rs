//! An application in front of a database with a fixed pool, in virtual time.
//!
//! Requests arrive at random, whatever becomes of earlier ones. Each takes a thread, then a lock of
//! its own, and then a connection.

use leasehold_gate::HolderLimit;
use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::ops::Range;
use std::time::{Duration, Instant};

/// All times are in seconds.
#[derive(Clone, Copy)]
pub(super) struct Fleet {
    pub(super) rate: f64,
    /// Requests beyond these wait in the application, and are never dropped.
    pub(super) threads: usize,
    pub(super) pool: usize,
    /// The mean time of a write.
    pub(super) write: f64,
    /// The hold target. The callers' deadline is twice as long.
    pub(super) target: f64,
    /// Whether a caller that still waits for a connection at its deadline releases its lock.
    pub(super) cancels: bool,
    /// The share of holders that work for three targets without the database.
    pub(super) long_share: f64,
}

#[derive(Clone, Default)]
pub(super) struct Story {
    pub(super) length: f64,
    pub(super) fault: Range<f64>,
    /// How many times slower the database is during the fault. It freezes if this is infinite.
    pub(super) slowdown: f64,
    /// Requests arrive only in the first part of each period, at the same mean rate.
    pub(super) bursts: Option<(f64, f64)>,
    /// When a follower, which has applied the same entries, becomes the leader.
    pub(super) failover_at: Option<f64>,
    pub(super) is_unprotected: bool,
}

#[derive(Default)]
pub(super) struct Outcome {
    pub(super) arrived: usize,
    pub(super) refused_at: Vec<f64>,
    /// When each write has ended, and whether that was before its caller's deadline.
    pub(super) written: Vec<(f64, bool)>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Event {
    Arrival,
    Written(usize),
    LongJobDone(usize),
    Deadline(usize),
}

#[derive(Clone, Copy)]
struct Holder {
    arrived: f64,
    granted: f64,
    waits_for_pool: bool,
}

struct Run<'a> {
    fleet: Fleet,
    story: &'a Story,
    rng: fastrand::Rng,
    start: Instant,
    now: f64,
    applied_at: f64,
    events: BinaryHeap<Reverse<(Duration, Event)>>,
    leader: HolderLimit,
    follower: Option<HolderLimit>,
    /// The index of a holder is its token.
    holders: Vec<Holder>,
    for_thread: VecDeque<f64>,
    for_pool: VecDeque<usize>,
    busy_threads: usize,
    busy_connections: usize,
    outcome: Outcome,
}

pub(super) fn run(fleet: Fleet, story: &Story, seed: u64) -> Outcome {
    let start = crate::start();
    let limit = || HolderLimit::new(Duration::from_secs_f64(fleet.target), start);
    let mut run = Run {
        fleet,
        story,
        rng: fastrand::Rng::with_seed(seed),
        start,
        now: 0.0,
        applied_at: 0.0,
        events: BinaryHeap::new(),
        leader: limit(),
        follower: story.failover_at.map(|_| limit()),
        holders: Vec::new(),
        for_thread: VecDeque::new(),
        for_pool: VecDeque::new(),
        busy_threads: 0,
        busy_connections: 0,
        outcome: Outcome::default(),
    };
    run.plan(0.0, Event::Arrival);
    while let Some(Reverse((at, event))) = run.events.pop()
        && at.as_secs_f64() < story.length
    {
        run.move_to(at);
        run.handle(event);
        run.start_threads();
        run.start_writes();
    }
    run.outcome
}

impl Run<'_> {
    fn plan(&mut self, at: f64, event: Event) {
        self.events.push(Reverse((Duration::from_secs_f64(at), event)));
    }

    fn move_to(&mut self, at: Duration) {
        self.now = at.as_secs_f64();
        self.leader.advance(self.start + at);
        let has_failed_over = self.story.failover_at.is_some_and(|it| self.now >= it);
        if let Some(mut follower) = self.follower.take_if(|_| has_failed_over) {
            follower.take_over(self.start + at);
            self.leader = follower;
        }
    }

    /// Lets the leader and the follower apply an entry.
    fn apply(&mut self, entry: impl Fn(&mut HolderLimit)) {
        entry(&mut self.leader);
        if let Some(follower) = &mut self.follower {
            follower.follow(Duration::from_secs_f64(self.now - self.applied_at));
            self.applied_at = self.now;
            entry(follower);
        }
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Arrival => {
                self.outcome.arrived += 1;
                self.for_thread.push_back(self.now);
                let next = self.next_arrival();
                self.plan(next, Event::Arrival);
            }
            Event::Written(token) => {
                let is_in_time = self.now - self.holders[token].arrived <= 2.0 * self.fleet.target;
                self.outcome.written.push((self.now, is_in_time));
                self.busy_connections -= 1;
                self.release(token);
            }
            Event::LongJobDone(token) => self.release(token),
            Event::Deadline(token) => {
                if std::mem::take(&mut self.holders[token].waits_for_pool) {
                    self.release(token);
                }
            }
        }
    }

    fn next_arrival(&mut self) -> f64 {
        let gap = -(1.0 - self.rng.f64()).ln() / self.fleet.rate;
        let Some((busy, period)) = self.story.bursts else { return self.now + gap };
        let next = self.now + gap * busy / period;
        if next % period < busy { next } else { (next / period).ceil() * period + 1e-6 }
    }

    fn release(&mut self, token: usize) {
        let held = Duration::from_secs_f64(self.now - self.holders[token].granted);
        self.apply(|limit| limit.ended(token as u64, Some(held)));
        self.busy_threads -= 1;
    }

    fn start_threads(&mut self) {
        while self.busy_threads < self.fleet.threads
            && let Some(arrived) = self.for_thread.pop_front()
        {
            if !self.story.is_unprotected && self.leader.admit(0, false).is_err() {
                self.outcome.refused_at.push(self.now);
                continue;
            }
            let token = self.holders.len();
            let is_long = self.rng.f64() < self.fleet.long_share;
            self.holders.push(Holder { arrived, granted: self.now, waits_for_pool: !is_long });
            self.apply(|limit| limit.granted(token as u64));
            self.busy_threads += 1;
            if is_long {
                self.plan(self.now + 3.0 * self.fleet.target, Event::LongJobDone(token));
                continue;
            }
            self.for_pool.push_back(token);
            if self.fleet.cancels {
                self.plan(self.now.max(arrived + 2.0 * self.fleet.target), Event::Deadline(token));
            }
        }
    }

    fn start_writes(&mut self) {
        while self.busy_connections < self.fleet.pool
            && let Some(token) = self.for_pool.pop_front()
        {
            if !std::mem::take(&mut self.holders[token].waits_for_pool) {
                continue;
            }
            let write = self.fleet.write * (0.5 + self.rng.f64());
            let Story { fault, slowdown, .. } = self.story;
            let done = match fault.contains(&self.now) {
                true => (self.now + write * slowdown).min(fault.end + write),
                false => self.now + write,
            };
            self.busy_connections += 1;
            self.plan(done, Event::Written(token));
        }
    }
}
