//! Lets concurrent acquires and releases share one HTTP request, because a request costs the client
//! and the node more than the lock operation in it does.
//!
//! A *call* is one acquire or release. A *batch* is one request to `/v1/batch` that carries the
//! first attempts of several calls, each of which succeeds or fails independently. A call *goes
//! alone* if it is sent as a request of its own.
//!
//! A call goes alone at once if no other lock has a call under way, so a single caller gets no
//! added latency. Otherwise it gets an entry in the combiner's queue, a `QueuedCall`, and waits to
//! be told its result. The queue is *flushed*, which sends its calls, while fewer than two requests
//! are *young*: in flight, and sent less than `LINGER` ago. So the node works on one request while
//! the client gathers the next. `queue` decides which calls share a request, and `batch` sends them
//! and delivers the results.
//!
//! Combining changes only how a first attempt travels. Its result is read like the response to a
//! request of its own, and everything after it goes alone: retries, a wait for the lock, and the
//! withdrawal of a cancelled acquire. `docs/client-design.md` has the rules, which all clients
//! share.
//!
//! A second combiner does the same for renewals, because each lock is renewed by its own task.

mod batch;
mod queue;

pub(crate) use queue::{Combiner, UnderWay};

use crate::call::{Call, Done};
use crate::client::Client;
use crate::failure::Failure;
use leasehold_wire::api::batch::Verb;
use queue::{Entered, LINGER};
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{timeout, timeout_at};

/// A call with a larger body goes alone. That keeps a full batch below the 256 KiB that a node
/// accepts by default.
const OPERATION_BYTES_MAX: usize = 1_536;

/// Whether a call's first attempt went in a batch, or is still to be sent alone.
pub(crate) enum Travel<'a> {
    /// The attempt went in a batch, with this outcome.
    Shared(Result<Done, Failure>),
    /// The caller must send the attempt itself. It keeps the `UnderWay` until the response, so that
    /// the combiner counts the call as in flight.
    Alone(Option<UnderWay<'a>>),
}

/// The message that ends a queued call's wait.
enum Told {
    /// The call went in a batch, with this outcome.
    Shared(Result<Done, Failure>),
    /// The call must go alone. The value is `Some` if a flush found no other call to put in a batch
    /// with it. It is then the number under which the combiner counts that request as young, as it
    /// would a batch.
    GoAlone(Option<u64>),
}

impl Client {
    fn combiner_for(&self, verb: Verb) -> Option<&Combiner> {
        match verb {
            Verb::Renew => self.inner.renewal_combiner.as_ref(),
            _ => self.inner.combiner.as_ref(),
        }
    }

    /// Sends the first attempt of a call in a batch, or decides that it must go alone. `left` is
    /// the time until the call's deadline.
    pub(crate) async fn combine(&self, call: &Call, left: Duration) -> Travel<'_> {
        let Some(lock_call) = call.lock_call else { return Travel::Alone(None) };
        let Some(combiner) = self.combiner_for(lock_call.verb) else { return Travel::Alone(None) };
        // A traced call goes alone, because a batch cannot carry each caller's trace context. So
        // does a call for a lock that was recently found held: a batch never waits for a lock, and
        // must not delay a hand-over to the next waiter.
        let may_share = lock_call.may_share
            && !left.is_zero()
            && call.body.len() <= OPERATION_BYTES_MAX
            && self.inner.transport.traceparent().is_none()
            && !self.inner.turns.was_found_held(lock_call.lock);
        // A renewal stays open for all of its time, because a late response still renews the lock.
        let attempt_limit =
            if lock_call.verb == Verb::Renew { left } else { self.repeatable_limit(0) };
        // `announced` is the timeout that the service is given for this call.
        let (_, announced) = call.times(attempt_limit, left);
        let (mut under_way, entered) = combiner.enter(call, lock_call, may_share, announced);
        let told = match entered {
            Entered::Queued(told) => told,
            Entered::Alone => return Travel::Alone(Some(under_way)),
            Entered::Following(released) => {
                // Let the earlier call for this lock go first.
                match released {
                    // If this acquire overtook the release, it would find the lock still held.
                    Some(released) => drop(timeout(LINGER, released).await),
                    None => tokio::task::yield_now().await,
                }
                return Travel::Alone(Some(under_way));
            }
        };
        // This timeout is twice that of the batch, so that the batch normally ends first. Otherwise
        // a call could be retried while its batch is still in flight.
        let within = left.min(2 * attempt_limit);
        let told = timeout(within, self.flush_until_told(combiner, told)).await;
        under_way.was_told = told.is_ok();
        match told {
            Ok(Told::Shared(outcome)) => Travel::Shared(outcome),
            Ok(Told::GoAlone(request)) => {
                under_way.request = request;
                Travel::Alone(Some(under_way))
            }
            Err(_) => Travel::Shared(Err(Failure::timed_out(within, attempt_limit))),
        }
    }

    /// Waits for the call's message, and meanwhile flushes the queue whenever another request may
    /// be sent. If the call's entry is dropped without a message, the call goes alone.
    async fn flush_until_told(
        &self,
        combiner: &Combiner,
        mut told: oneshot::Receiver<Told>,
    ) -> Told {
        let outcome = loop {
            // One response wakes many callers. Yield, so that their next calls join the queue
            // before it is flushed.
            tokio::task::yield_now().await;
            let Some(room_at) = combiner.flush(self) else { break told.await };
            tokio::select! {
                biased;
                told = &mut told => break told,
                _ = timeout_at(room_at, combiner.request_ended.notified()) => {}
            }
        };
        outcome.unwrap_or(Told::GoAlone(None))
    }
}
