//! What the gate is told, and what it answers.

use std::sync::Arc;
use std::time::{Duration, Instant};

/// The bounds of the queue and of a batch.
#[derive(Debug, Clone, Copy)]
pub struct Settings {
    /// How long the admitted requests may take together, at the measured rate.
    pub delay_max: Duration,
    /// The requests that may wait for a batch, however fast the log is.
    pub queue_max: usize,
    /// The commands in one batch.
    pub batch_max: usize,
    /// The batches that are cut and not applied. There are several only between distant nodes, and a
    /// request then waits for one such part of the round trip at most.
    pub in_flight_max: usize,
}

impl Default for Settings {
    fn default() -> Self {
        let delay_max = Duration::from_millis(500);
        Self { delay_max, queue_max: 8_192, batch_max: 512, in_flight_max: 64 }
    }
}

/// A command in a queue.
pub trait Work {
    /// The most that it adds to a log entry.
    fn bytes(&self) -> usize;
}

/// The queue of a command that is not a request. Both go before all requests, and do not count
/// against the limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Class {
    /// What ends or keeps something, and an operator's actions.
    Release,
    /// Expiries and upkeep. A batch takes one beside other commands, so that a storm of expiries
    /// leaves room for live traffic.
    Background,
}

/// What the gate needs to know of a request.
#[derive(Debug, Clone, Copy)]
pub struct Request<'a> {
    /// Its domain; [`Request::NO_DOMAIN`] for a new lease.
    pub domain: &'a str,
    /// The weight of the domain.
    pub share: u32,
    /// The domain wants a flat latency beside a flood.
    pub strict: bool,
    /// It is of no use after this.
    pub deadline: Option<Instant>,
    /// It may exceed the limit by a batch: its client would lose what it has.
    pub exempt: bool,
    /// It must not pass an end that is queued already.
    pub after_releases: bool,
    /// It will wait for its lock anyway, so it waits briefly for a batch instead of starting one.
    /// Its own sync would delay the release that it waits for.
    pub can_only_queue: bool,
}

impl<'a> Request<'a> {
    /// No domain has this name.
    pub const NO_DOMAIN: &'static str = "";

    /// A request without a deadline, of a domain without settings.
    #[must_use]
    pub fn of(domain: &'a str) -> Self {
        Self {
            domain,
            share: 1,
            strict: false,
            deadline: None,
            exempt: false,
            after_releases: false,
            can_only_queue: false,
        }
    }
}

/// Finds a request in its queue.
#[derive(Debug, Clone)]
pub struct Place {
    pub(crate) domain: Arc<str>,
    pub(crate) number: u64,
}

/// Why a command was refused. Nothing was done.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refusal {
    /// The budget that is used up.
    pub budget: Budget,
    /// How many requests its domain may have in flight now.
    pub max: usize,
    /// The commands that wait before it.
    pub queue_length: usize,
    /// When those will be done.
    pub retry_after: Duration,
    /// It had been admitted, and was taken out of the queue.
    pub was_queued: bool,
}

/// What a refused command would have exceeded.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Budget {
    /// The limit of the node.
    Limit,
    /// The share of this domain, which floods while others do not.
    Share(Arc<str>),
    /// Its own deadline.
    Deadline,
}

/// The result of a cut.
#[derive(Debug)]
pub struct Cut<T> {
    /// Names the batch for [`crate::Gate::settle`].
    pub number: u64,
    /// The batch, in order. If it is empty, there is nothing to settle.
    pub commands: Vec<T>,
    /// Requests that were admitted, and cannot be served in time after all.
    pub refused: Vec<(T, Refusal)>,
}

/// The gate at one moment.
#[derive(Debug, Clone)]
pub struct Status {
    /// Its state.
    pub state: State,
    /// How many requests may be in flight.
    pub limit: usize,
    /// The requests in flight.
    pub in_flight: usize,
    /// 1 while requests wait no longer than their batch takes; it falls as they wait longer.
    pub gradient: f64,
    /// What every batch takes: a sync and a round trip.
    pub batch_cost: Duration,
    /// What each command adds.
    pub command_cost: Duration,
    /// The requests a second that the log can serve and end. Only a backlog shows it.
    pub capacity: Option<f64>,
    /// The domains with recent requests, the busiest first.
    pub domains: Vec<DomainStatus>,
}

/// From best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum State {
    /// It takes every request.
    Normal,
    /// It has refused a request in the last second.
    Shedding,
    /// A batch is overdue: the disk or the quorum does not answer.
    Stalled,
}

/// A domain at one moment.
#[derive(Debug, Clone)]
pub struct DomainStatus {
    /// Its name, or [`Request::NO_DOMAIN`].
    pub domain: Arc<str>,
    /// Its requests in flight.
    pub in_flight: usize,
    /// Its requests a second, refused ones included.
    pub demand: f64,
    /// It asks for more than its share of an overloaded log.
    pub floods: bool,
}
