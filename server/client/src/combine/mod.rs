//! Sends the first attempts of concurrent acquires and releases as one independent batch.
//!
//! A request for each call costs more than the lock does, in the client and in the node. Combining
//! changes only how a first attempt travels. Its result is read like the answer to a request of its
//! own, and whatever follows goes alone: retries, the rest of a wait, and the clean-up.
//!
//! `queue` decides who travels with whom, and `batch` sends them.

mod batch;
mod queue;

pub(crate) use queue::{Combiner, Place};

use crate::call::{Call, Done};
use crate::client::Client;
use crate::failure::Failure;
use leasehold_wire::api::batch::Verb;
use parking_lot::Mutex;
use queue::{Entered, LINGER};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// A full batch of such bodies stays below the 256 KiB that a node takes by default.
const BODY_BYTES_MAX: usize = 1_500;

/// A call that is queued for longer goes alone: the task that empties the queue is not being run.
const QUEUED_MAX: Duration = LINGER.saturating_mul(4);

/// What the combiner must know of a call that may share a request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Combinable {
    verb: Verb,
    /// A hash of the lock's name. A collision only makes a call go alone.
    lock: u64,
}

impl Combinable {
    pub(crate) fn new(verb: Verb, resource: &str) -> Self {
        Self { verb, lock: BuildHasherDefault::<DefaultHasher>::new().hash_one(resource) }
    }
}

/// The attempts of one call that may have taken effect.
#[derive(Debug, Default)]
pub(crate) struct Sent {
    count: AtomicI32,
    /// It closes when the batch that has carried the call has ended.
    batch: Mutex<Option<watch::Receiver<()>>>,
}

impl Sent {
    pub(crate) fn add(&self, attempts: i32) {
        self.count.fetch_add(attempts, Ordering::Relaxed);
    }

    pub(crate) fn is_any(&self) -> bool {
        self.count.load(Ordering::Relaxed) > 0
    }

    /// Resolves when the call's batch has ended. `None` if it is in no open batch.
    pub(crate) fn end_of_batch(&self) -> Option<impl Future<Output = ()> + use<>> {
        let mut batch = self.batch.lock().take().filter(|batch| batch.has_changed().is_ok())?;
        Some(async move { while batch.changed().await.is_ok() {} })
    }
}

/// How a first attempt has travelled.
pub(crate) enum Travel<'a> {
    Shared(Result<Done, Failure>),
    /// The caller sends it, and keeps its place until the answer.
    Alone(Option<Place<'a>>),
}

/// What a queued call is told.
enum Told {
    Shared(Result<Done, Failure>),
    /// It is to go alone. With a number, its request counts among those in flight.
    Alone(Option<u64>),
}

impl Client {
    /// Makes the first attempt of a call within `left`, unless it is to go alone.
    pub(crate) async fn combine(&self, call: &Call, left: Duration) -> Travel<'_> {
        let (Some(combiner), Some(combinable)) = (&self.inner.combiner, call.combinable) else {
            return Travel::Alone(None);
        };
        // A batch belongs to no caller's trace.
        let is_traced = self.inner.transport.traceparent().is_some();
        if is_traced || left.is_zero() || call.body.len() > BODY_BYTES_MAX {
            return Travel::Alone(None);
        }
        let patience = self.brief(0);
        let (_, announced) = call.times(patience, left);
        let (mut place, entered) = combiner.enter(self, call, combinable, announced);
        let mut told = match entered {
            Entered::Queued(told) => told,
            Entered::Alone => return Travel::Alone(Some(place)),
            Entered::Behind => {
                tokio::task::yield_now().await;
                return Travel::Alone(Some(place));
            }
        };
        // The batch has a time-out of its own, so no call is sent again while its batch is open.
        let within = left.min(2 * patience);
        let first = within.min(QUEUED_MAX);
        let mut heard = timeout(first, &mut told).await;
        if heard.is_err() {
            place.leave_queue();
            heard = timeout(within - first, told).await;
        }
        let Ok(told) = heard else {
            return Travel::Shared(Err(Failure::timed_out(within, patience)));
        };
        let told = told.unwrap_or(Told::Alone(None));
        place.note_told(&told);
        match told {
            Told::Shared(outcome) => Travel::Shared(outcome),
            Told::Alone(_) => Travel::Alone(Some(place)),
        }
    }
}
