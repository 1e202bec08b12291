//! The bounded, prioritised proposal queue in front of Raft.
//!
//! The next batch gathers while one is synced, so the disk sets the pace without a timer. By
//! default one batch is in flight: a second would wait for the same disks and cost every node a
//! sync and a message. Nothing queues inside Raft, whose large channel would hide seconds of
//! latency from the bounds here.

use crate::answer::Failure;
use crate::config::QueueSettings;
use crate::leader::hub::cell::ReplyTo;
use crate::{codec, runtime};
use leasehold_core::Command;
use parking_lot::Mutex;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// An entry stays below the bound of a Raft entry (256 KiB) with room for its frame.
const BATCH_BYTES_MAX: usize = 192 << 10;
/// A lease id and a time. The batcher notes the last renewal of each lease that a command may end.
const RENEWAL_BYTES: usize = 16 + 10;
/// How long a patient command waits for a batch to join.
const PATIENCE: Duration = Duration::from_millis(1);

/// The priority of a proposal, highest first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Class {
    /// Ends: release, leave, end of a lease. They make room.
    End,
    /// Other client requests.
    Request,
    /// Expiries and other internal work. At most one per batch while anything else waits, so that a
    /// storm of expiries leaves room for live traffic.
    Background,
}

/// A command and the receiver of its outcome.
#[derive(Debug)]
pub(crate) struct Proposal {
    pub(crate) command: Command,
    pub(crate) reply: ReplyTo,
    pub(crate) deadline: Option<Instant>,
    pub(crate) queued: Instant,
    patient: bool,
    /// The most that it adds to an entry.
    bytes: usize,
    /// The lease of the grant that the command may end.
    pub(crate) lease: Option<leasehold_core::LeaseId>,
}

impl Proposal {
    pub(crate) fn new(command: Command, reply: ReplyTo, deadline: Option<Instant>) -> Self {
        let leases = if let Command::Expire { leases, .. } = &command { leases.len() } else { 1 };
        let bytes = codec::command_bytes(&command) + leases * RENEWAL_BYTES;
        let queued = runtime::now();
        Self { command, reply, deadline, queued, patient: false, bytes, lease: None }
    }

    /// A patient proposal waits briefly to join a batch instead of starting one.
    ///
    /// An acquire that will wait anyway loses nothing by this, and its own sync would delay the
    /// release that it waits for. On a hot lock this halves the syncs per handover.
    pub(crate) fn patient(mut self, patient: bool) -> Self {
        self.patient = patient;
        self
    }
}

/// The queue in front of Raft.
#[derive(Debug)]
pub(crate) struct Proposals {
    queues: Mutex<Queues>,
    settings: QueueSettings,
}

#[derive(Debug, Default)]
struct Queues {
    ends: VecDeque<Proposal>,
    requests: VecDeque<Proposal>,
    background: VecDeque<Proposal>,
    /// How many proposals are not patient.
    urgent: usize,
}

impl Proposals {
    pub(crate) fn new(settings: QueueSettings) -> Self {
        Self { queues: Mutex::default(), settings }
    }

    pub(crate) fn in_flight_max(&self) -> usize {
        self.settings.in_flight_max
    }

    /// Queues a proposal. Ends have twice the room, so releases are refused last.
    pub(crate) fn push(&self, class: Class, proposal: Proposal) -> Result<(), Failure> {
        let mut queues = self.queues.lock();
        let (queue, max) = match class {
            Class::End => (&mut queues.ends, self.settings.queue_max * 2),
            Class::Request => (&mut queues.requests, self.settings.queue_max),
            Class::Background => (&mut queues.background, self.settings.queue_max),
        };
        if queue.len() >= max {
            return Err(Failure::Overloaded);
        }
        let urgent = usize::from(!proposal.patient);
        queue.push_back(proposal);
        queues.urgent += urgent;
        Ok(())
    }

    pub(crate) fn max(&self) -> usize {
        self.settings.queue_max
    }

    pub(crate) fn len(&self) -> usize {
        let queues = self.queues.lock();
        queues.ends.len() + queues.requests.len() + queues.background.len()
    }

    /// Empties the queue.
    pub(crate) fn drain(&self) -> Vec<Proposal> {
        let mut queues = self.queues.lock();
        let Queues { ends, requests, background, .. } = std::mem::take(&mut *queues);
        ends.into_iter().chain(requests).chain(background).collect()
    }

    /// When the next batch is ready; `None` if the queue is empty.
    pub(crate) fn ready_at(&self, now: Instant) -> Option<Instant> {
        let queues = self.queues.lock();
        match queues.urgent {
            0 => queues.requests.front().map(|first| first.queued + PATIENCE),
            _ => Some(now),
        }
    }

    /// Cuts the next batch in class order. Drops requests that timed out or were abandoned.
    pub(crate) fn cut(&self, now: Instant) -> Vec<Proposal> {
        let mut dropped = Vec::new();
        let mut batch = Batching { proposals: Vec::new(), bytes: 0, max: self.settings.batch_max };
        let mut guard = self.queues.lock();
        let queues = &mut *guard;
        // Reserve room for one background command, or a busy service would never expire a lease.
        let kept = queues.background.front().map_or(0, |next| next.bytes);
        batch.bytes += kept;
        batch.max -= usize::from(kept > 0 && batch.max > 1);
        batch.fill(&mut queues.ends, usize::MAX, |_| false, &mut dropped);
        let dead = |proposal: &Proposal| {
            proposal.deadline.is_some_and(|at| at <= now) || proposal.reply.is_abandoned()
        };
        batch.fill(&mut queues.requests, usize::MAX, dead, &mut dropped);
        batch.bytes -= kept;
        batch.max = self.settings.batch_max;
        let background_max = if batch.proposals.is_empty() { 8 } else { 1 };
        batch.fill(&mut queues.background, background_max, |_| false, &mut dropped);
        let taken = batch.proposals.iter().chain(&dropped);
        queues.urgent -= taken.filter(|proposal| !proposal.patient).count();
        drop(guard);
        for proposal in dropped {
            proposal.reply.fail(Failure::DeadlinePassed);
        }
        batch.proposals
    }
}

struct Batching {
    proposals: Vec<Proposal>,
    bytes: usize,
    max: usize,
}

impl Batching {
    fn fill(
        &mut self,
        queue: &mut VecDeque<Proposal>,
        at_most: usize,
        dead: impl Fn(&Proposal) -> bool,
        dropped: &mut Vec<Proposal>,
    ) {
        let mut taken = 0;
        while let Some(next) = queue.front() {
            let bytes = next.bytes;
            let full = self.proposals.len() >= self.max || self.bytes + bytes > BATCH_BYTES_MAX;
            if taken >= at_most || (full && !self.proposals.is_empty()) {
                return;
            }
            let Some(proposal) = queue.pop_front() else { return };
            if dead(&proposal) {
                dropped.push(proposal);
                continue;
            }
            taken += 1;
            self.bytes += bytes;
            self.proposals.push(proposal);
        }
    }
}

#[cfg(test)]
#[path = "propose_tests.rs"]
mod tests;
