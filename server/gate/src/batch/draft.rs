//! Counts the commands and bytes of a batch while it is being filled, and decides whether one more
//! command fits.
//!
//! A batch becomes one entry of the Raft log. A *request* is an acquire or a new lease, and a
//! *flood* is a domain that asks for more than its share of an overloaded log. `sizing` computes
//! the [`Limits`].

use crate::domains::{Pick, Queued};
use crate::types::Work;
use std::collections::VecDeque;
use std::time::Instant;

/// The maximum size of a batch's commands. It leaves room for the framing within the 256 KiB that a
/// Raft entry may have.
const BYTES_MAX: usize = 192 << 10;

/// The most commands of each kind that a batch may take.
#[derive(Default)]
pub(super) struct Limits {
    pub(super) commands: usize,
    pub(super) releases: usize,
    pub(super) requests: usize,
    /// Requests of flooding domains. They count against `requests` too.
    pub(super) flood_requests: usize,
}

/// The counts of the batch that is being filled. The caller keeps the commands themselves.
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
    /// The total time for which the batch's requests have been queued.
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

    /// Decides whether a request joins the batch, and counts it if so. When the floods have used up
    /// their limit, only they are skipped, so that other domains can still fill the batch.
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

    /// Counts the bytes of a command if it fits. The first command of a batch always fits, or an
    /// oversized command would block its queue for ever.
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
