//! The gate in front of the log: which commands a leader takes, and which go into its next batch.
//!
//! It has no clock, lock or I/O. The caller passes `now`.
//!
//! | file | decides |
//! | --- | --- |
//! | `cost` | how long a batch takes, and so how many requests fit into a time |
//! | `domains` | whose turn it is, and which domains flood |
//! | `backlog` | whether the log is behind, so that the limit applies |
//! | `held_limit` | whether the limit stays, although the log seems faster |
//! | `admit` | whether a request is admitted |
//! | `batch` | what the next batch holds |
//! | `pipeline` | when it follows those in flight |
//! | `holds` | how long a waiter will wait for a lock |
//! | `holders` | how many may hold locks in a domain whose holders are slow |
//!
//! A *request* is a command that asks for something new: an acquire, or a new lease. It is *in flight*
//! from its admission until its batch is applied. The *limit* is how many may be in flight.
//!
//! The limit is the rate of full batches times `--propose-delay-max-ms`, by Little's law. It applies
//! only while batches keep leaving requests behind, while it is held, or in a stall. A gradient
//! controller would learn its limit only under load, and so refuse harmless bursts. A fixed limit cannot
//! suit both slow disks and slow networks. `cargo test -p leasehold-gate -- --nocapture` compares the three.
//!
//! A request that times out or hangs up withdraws itself from its queue. If that succeeds, its client
//! can be told that nothing was done.

mod admit;
mod backlog;
mod batch;
mod cost;
mod domains;
mod held_limit;
mod holders;
mod holds;
mod pipeline;
mod types;

pub use holders::{HolderLimit, HolderStatus};
pub use holds::{Holds, Prediction};
pub use types::*;

use backlog::Backlog;
use cost::{Cost, NeighbourClass, Pace};
use domains::{Capacity, Domains, InFlightByDomain};
use held_limit::HeldLimit;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// A flood makes batches up to twice as long, so its neighbours need that much more room in each.
const STRETCH: usize = 2;
/// The state is `Shedding` for this long after a refusal.
const SHEDDING_FOR: Duration = Duration::from_secs(1);

/// The queues in front of the log.
#[derive(Debug)]
pub struct Gate<T> {
    settings: Settings,
    cost: Cost,
    /// What a batch takes beyond its cost. It is zero unless batches are pipelined.
    round_trip: Duration,
    releases: VecDeque<T>,
    /// The releases that have left their queue.
    releases_cut: u64,
    background: VecDeque<T>,
    domains: Domains<T>,
    /// Oldest first.
    in_flight_batches: VecDeque<InFlightBatch>,
    batches: u64,
    ready_at: Option<Instant>,
    backlog: Backlog,
    held_limit: HeldLimit,
    /// The probes in a row.
    probes: u32,
    /// How many requests of floods may be cut. Fractions add up over time.
    flood_credit: f64,
    flood_credited_at: Instant,
    last: Settled,
    refused_at: Option<Instant>,
    /// The last refusal at the limit.
    limited_at: Option<Instant>,
}

/// A batch that is cut and not settled.
#[derive(Debug)]
struct InFlightBatch {
    number: u64,
    cut: Instant,
    /// As it was known at the cut.
    round_trip: Duration,
    size: f64,
    in_flight: InFlightByDomain,
    /// The mean wait of its requests, in seconds.
    waited: f64,
    left_behind: bool,
    is_probe: bool,
}

/// The last batch that was applied.
#[derive(Debug)]
struct Settled {
    cut: Instant,
    at: Instant,
    /// In seconds.
    took: f64,
    left_behind: bool,
    gradient: f64,
}

impl<T> Gate<T> {
    /// A gate that knows nothing of the disk, and so refuses only at `queue_max`.
    #[must_use]
    pub fn new(settings: Settings, now: Instant) -> Self {
        // No memory holds that many, and no sum below can overflow.
        let [queue_max, batch_max] =
            [settings.queue_max, settings.batch_max].map(|max| max.min(1 << 30));
        Self {
            settings: Settings { queue_max, batch_max, ..settings },
            cost: Cost::default(),
            round_trip: Duration::ZERO,
            releases: VecDeque::new(),
            releases_cut: 0,
            background: VecDeque::new(),
            domains: Domains::new(now),
            in_flight_batches: VecDeque::new(),
            batches: 0,
            ready_at: None,
            backlog: Backlog::default(),
            held_limit: HeldLimit::default(),
            probes: 0,
            flood_credit: 0.0,
            flood_credited_at: now,
            last: Settled { cut: now, at: now, took: 0.0, left_behind: false, gradient: 1.0 },
            refused_at: None,
            limited_at: None,
        }
    }

    /// The commands that wait for a batch.
    #[must_use]
    pub fn queued(&self) -> usize {
        self.releases.len() + self.background.len() + self.domains.queued()
    }

    /// The batches that are cut and not settled.
    #[must_use]
    pub fn batches_in_flight(&self) -> usize {
        self.in_flight_batches.len()
    }

    /// The requests in flight, and the limit.
    #[must_use]
    pub fn in_flight_and_limit(&self, now: Instant) -> (usize, usize) {
        (self.domains.in_flight(), self.limit(self.pace(false), now))
    }

    /// Empties the queues. Batches in flight stay there.
    pub fn drain(&mut self) -> Vec<T> {
        self.ready_at = None;
        self.backlog = Backlog::default();
        self.held_limit = HeldLimit::default();
        self.releases_cut += self.releases.len() as u64;
        self.releases
            .drain(..)
            .chain(self.background.drain(..))
            .chain(self.domains.drain())
            .collect()
    }

    /// What an operator sees.
    pub fn status(&mut self, now: Instant) -> Status {
        self.review(now);
        let is_recent = |at: Instant| now.saturating_duration_since(at) < SHEDDING_FOR;
        let state = match self.refused_at {
            _ if self.is_stalled(now) => State::Stalled,
            Some(at) if is_recent(at) => State::Shedding,
            _ => State::Normal,
        };
        let (in_flight, limit) = self.in_flight_and_limit(now);
        let model = self.cost.trusted();
        Status {
            state,
            limit,
            in_flight,
            gradient: if is_recent(self.last.at) || in_flight > 0 {
                self.last.gradient
            } else {
                1.0
            },
            batch_cost: Duration::from_secs_f64(model.fixed) + self.round_trip,
            command_cost: Duration::from_secs_f64(model.per_command),
            capacity: self.is_limiting(now).then(|| self.pace(false).rate()),
            domains: self.domains.status(),
        }
    }

    /// How fast requests are served: those of a flood, or any others.
    fn pace(&self, floods: bool) -> Pace {
        Pace::new(
            self.cost.trusted(),
            &self.settings,
            self.domains.throttled_for().filter(|_| floods),
        )
    }

    fn capacity(&self) -> Capacity {
        let model = self.cost.trusted();
        Capacity {
            paced: self.pace(false).rate(),
            short: Pace::new(model, &self.settings, Some(NeighbourClass::NonFlooding)).rate(),
            peak: model.peak_rate(&self.settings),
        }
    }

    fn limit(&self, pace: Pace, now: Instant) -> usize {
        let ceiling = self.settings.queue_max + (self.domains.in_flight() - self.domains.queued());
        let measured = self.measured_limit(pace);
        let limit = if self.is_limiting(now) {
            self.held_limit.at(now).map_or(measured, |held| held.min(measured))
        } else if self.is_stalled(now) {
            // Small batches may have misjudged the cost, and two full ones are soon done.
            measured.max(2 * self.settings.batch_max)
        } else {
            usize::MAX
        };
        limit.min(ceiling)
    }

    fn measured_limit(&self, pace: Pace) -> usize {
        pace.concurrency_limit(self.settings.delay_max, self.round_trip)
    }

    fn is_limiting(&self, now: Instant) -> bool {
        let is_held = self.held_limit.at(now).is_some();
        (self.backlog.persists() || is_held) && self.is_measured(now)
    }

    /// Whether the cost estimate is recent. Nothing would correct an old one that refuses all.
    fn is_measured(&self, now: Instant) -> bool {
        self.domains.in_flight() > 0
            || !self.in_flight_batches.is_empty()
            || now.saturating_duration_since(self.last.at) < cost::STALE_AFTER
    }

    fn is_stalled(&self, now: Instant) -> bool {
        self.in_flight_batches.front().is_some_and(|batch| {
            let age = now.saturating_duration_since(batch.cut + self.round_trip);
            age > self.settings.delay_max
                && age.as_secs_f64() > 2.0 * self.cost.trusted().estimate(batch.size)
        })
    }

    fn review(&mut self, now: Instant) {
        if self.domains.is_due(now) {
            self.domains.review(self.capacity(), self.cost.trusted(), self.is_limiting(now), now);
        }
    }
}
