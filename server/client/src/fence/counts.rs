//! The counters and gauges behind a fence's [`Stats`], and the limits on waiting calls.
//!
//! A *fence* refuses a write whose token is below the highest one seen for its resource. It stores
//! that token in one *row* per resource. A *pass* permits one write, and a *seal* records a token
//! without a write.
//!
//! A call that has to wait takes a [`Permit`] for one of two queues. The queues are only counters.
//! They have separate limits, so that many calls behind one slow write cannot keep out the first
//! writes to other resources, which only wait for the disk.

use super::options::Stats;
use super::refused::Refused;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

/// Shared by the fence's calls and its store. [`Stats`] describes each field.
#[derive(Debug, Default)]
pub(super) struct Counts {
    /// The length of `Queue::Older`.
    waiting: AtomicUsize,
    /// The length of `Queue::Record`.
    recording: AtomicUsize,
    passes: AtomicU64,
    seals: AtomicU64,
    stale: AtomicU64,
    used: AtomicU64,
    timed_out: AtomicU64,
    full: AtomicU64,
    failed: AtomicU64,
    raises: AtomicU64,
    commits: AtomicU64,
    folded: AtomicU64,
    resources: AtomicU64,
    floor: AtomicU64,
}

/// What a waiting call waits for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Queue {
    /// Calls that wait for older writes.
    Older,
    /// Calls that wait for a token to be written to disk.
    Record,
}

/// A slot in a queue, which is freed on drop.
#[derive(Debug)]
pub(super) struct Permit {
    queue: Queue,
    counts: Arc<Counts>,
}

impl Permit {
    pub(super) fn queue(&self) -> Queue {
        self.queue
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.counts.queue(self.queue).fetch_sub(1, Relaxed);
    }
}

impl Counts {
    /// Takes a slot, unless `max` are taken.
    pub(super) fn permit(counts: &Arc<Self>, queue: Queue, max: usize) -> Option<Permit> {
        let more = |waiting: usize| (waiting < max).then_some(waiting + 1);
        counts.queue(queue).try_update(Relaxed, Relaxed, more).ok()?;
        Some(Permit { queue, counts: Arc::clone(counts) })
    }

    fn queue(&self, queue: Queue) -> &AtomicUsize {
        match queue {
            Queue::Older => &self.waiting,
            Queue::Record => &self.recording,
        }
    }

    pub(super) fn passed(&self) {
        self.passes.fetch_add(1, Relaxed);
    }

    pub(super) fn sealed(&self) {
        self.seals.fetch_add(1, Relaxed);
    }

    pub(super) fn refused(&self, refused: &Refused) {
        let counter = match refused {
            Refused::Stale { .. } => &self.stale,
            Refused::Used { .. } => &self.used,
            Refused::OlderInFlight { .. } => &self.timed_out,
            Refused::Full { .. } => &self.full,
            Refused::Storage(_) => &self.failed,
            Refused::Invalid { .. } => return,
        };
        counter.fetch_add(1, Relaxed);
    }

    /// Counts a durable transaction that applied `raises` changes, and deleted `folded` rows to
    /// stay within the store's size limit.
    pub(super) fn committed(&self, raises: u64, folded: u64) {
        self.commits.fetch_add(1, Relaxed);
        self.raises.fetch_add(raises, Relaxed);
        self.folded.fetch_add(folded, Relaxed);
    }

    /// Records how many rows the store has, and its floor: the highest token among the deleted
    /// rows.
    pub(super) fn set_gauges(&self, resources: u64, floor: u64) {
        self.resources.store(resources, Relaxed);
        self.floor.store(floor, Relaxed);
    }

    pub(super) fn floor(&self) -> u64 {
        self.floor.load(Relaxed)
    }

    /// A snapshot of these counters. The other fields are left at 0 for the caller to fill in.
    pub(super) fn stats(&self) -> Stats {
        let read = |counter: &AtomicU64| counter.load(Relaxed);
        Stats {
            waiting: self.waiting.load(Relaxed) as u64,
            recording: self.recording.load(Relaxed) as u64,
            passes: read(&self.passes),
            seals: read(&self.seals),
            stale: read(&self.stale),
            used: read(&self.used),
            timed_out: read(&self.timed_out),
            full: read(&self.full),
            failed: read(&self.failed),
            raises: read(&self.raises),
            commits: read(&self.commits),
            folded: read(&self.folded),
            resources: read(&self.resources),
            floor: read(&self.floor),
            ..Stats::default()
        }
    }
}
