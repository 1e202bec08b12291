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
use queue::Entered;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::time::{timeout, timeout_at};

/// A full batch of such bodies stays below the 256 KiB that a node takes by default.
const BODY_BYTES_MAX: usize = 1_500;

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
        let (mut place, entered) = combiner.enter(call, combinable, announced);
        let told = match entered {
            Entered::Queued(told) => told,
            Entered::Alone => return Travel::Alone(Some(place)),
            Entered::Behind => {
                tokio::task::yield_now().await;
                return Travel::Alone(Some(place));
            }
        };
        // The batch has a time-out of its own, so no call is sent again while its batch is open.
        let within = left.min(2 * patience);
        match timeout(within, self.await_turn(combiner, told)).await {
            Ok(Some(Told::Shared(outcome))) => Travel::Shared(outcome),
            Ok(Some(Told::Alone(flight))) => {
                place.flight = flight;
                Travel::Alone(Some(place))
            }
            Ok(None) => Travel::Alone(Some(place)),
            Err(_) => Travel::Shared(Err(Failure::timed_out(within, patience))),
        }
    }

    /// Sends the queue as soon as there is room. `None` if the call was dropped from it, or from its batch.
    async fn await_turn(
        &self,
        combiner: &Combiner,
        mut told: oneshot::Receiver<Told>,
    ) -> Option<Told> {
        loop {
            // The callers that were woken together queue their calls first.
            tokio::task::yield_now().await;
            let Some(room_at) = combiner.flush(self) else { return told.await.ok() };
            tokio::select! {
                biased;
                told = &mut told => return told.ok(),
                _ = timeout_at(room_at, combiner.landed.notified()) => {}
            }
        }
    }
}
