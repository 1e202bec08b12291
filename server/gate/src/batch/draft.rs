//! Counts what a batch holds while it is being cut, and decides whether one more command fits.

use crate::domains::{Pick, Queued};
use crate::types::Work;
use std::collections::VecDeque;
use std::time::Instant;

/// An entry stays below the bound of a Raft entry (256 KiB) with room for its frame.
const BYTES_MAX: usize = 192 << 10;

/// The most commands of each kind that a batch may take.
#[derive(Default)]
pub(super) struct Limits {
    pub(super) commands: usize,
    pub(super) releases: usize,
    pub(super) requests: usize,
    /// These count as `requests` too.
    pub(super) flood_requests: usize,
}

#[derive(Default)]
pub(super) struct Draft {
    pub(super) limits: Limits,
    bytes: usize,
    /// Releases and background commands.
    pub(super) others: usize,
    pub(super) requests: usize,
    pub(super) flood_requests: usize,
    /// Whether a request stayed behind for lack of room.
    pub(super) is_full: bool,
    /// The sum over its requests.
    waited_seconds: f64,
}

impl Draft {
    pub(super) fn new(limits: Limits) -> Self {
        Self { limits, ..Self::default() }
    }

    /// Takes commands that are not requests from the front of `queue`, while they fit.
    pub(super) fn take_from<T: Work>(&mut self, queue: &mut VecDeque<T>, at_most: usize) -> Vec<T> {
        let mut count = 0;
        for work in queue.iter().take(at_most) {
            if !self.reserve(work) {
                break;
            }
            self.others += 1;
            count += 1;
        }
        queue.drain(..count).collect()
    }

    /// Counts the request if it fits.
    pub(super) fn offer<T: Work>(
        &mut self,
        request: &Queued<T>,
        is_flood: bool,
        now: Instant,
    ) -> Pick {
        if is_flood && self.flood_requests == self.limits.flood_requests {
            return Pick::Skip;
        }
        if self.requests == self.limits.requests || !self.reserve(&request.work) {
            self.is_full = true;
            return Pick::Stop;
        }
        self.requests += 1;
        self.flood_requests += usize::from(is_flood);
        self.waited_seconds += now.saturating_duration_since(request.since).as_secs_f64();
        Pick::Take
    }

    pub(super) fn mean_wait_seconds(&self) -> f64 {
        self.waited_seconds / self.requests.max(1) as f64
    }

    /// Counts the bytes of a command if it fits. The first always does, or it would block its queue.
    fn reserve(&mut self, work: &impl Work) -> bool {
        let commands = self.others + self.requests;
        let bytes = self.bytes + work.bytes();
        let fits = commands == 0 || (commands < self.limits.commands && bytes <= BYTES_MAX);
        if fits {
            self.bytes = bytes;
        }
        fits
    }
}
