//! Sends the first attempts of concurrent acquires and releases as one independent batch.
//!
//! A call that has company takes a `Seat` in the queue. The queue is flushed while fewer than two
//! requests are young, so the node works on one request while the client prepares the other. `queue`
//! decides which calls share a request, and `batch` sends them and delivers the results.
//!
//! A caller fares as it would alone, because combining changes only how a first attempt travels. Its
//! result is read like the answer to a request of its own, and whatever follows goes alone: retries,
//! the wait, and the withdrawal. `docs/client-design.md` has the rules, which all clients share.
//!
//! A second combiner does the same for renewals, because this client has no common keeper.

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

/// A larger call goes alone. That keeps a full batch below the 256 KiB that a node takes by default.
const OPERATION_BYTES_MAX: usize = 1_536;

/// How a first attempt travels.
pub(crate) enum Travel<'a> {
    /// A batch has made the attempt.
    Shared(Result<Done, Failure>),
    /// The caller makes the attempt, and keeps this value until the answer.
    Alone(Option<UnderWay<'a>>),
}

/// What a call with a seat is told.
enum Told {
    Shared(Result<Done, Failure>),
    /// The call is to go alone. With a number, its request counts as young.
    GoAlone(Option<u64>),
}

impl Client {
    fn combiner_for(&self, verb: Verb) -> Option<&Combiner> {
        match verb {
            Verb::Renew => self.inner.renewal_combiner.as_ref(),
            _ => self.inner.combiner.as_ref(),
        }
    }

    /// Makes the first attempt of a call within `left`, unless it is to go alone.
    pub(crate) async fn combine(&self, call: &Call, left: Duration) -> Travel<'_> {
        let Some(lock_call) = call.lock_call else { return Travel::Alone(None) };
        let Some(combiner) = self.combiner_for(lock_call.verb) else { return Travel::Alone(None) };
        // A batch belongs to no caller's trace.
        let may_share = lock_call.may_share
            && !left.is_zero()
            && call.body.len() <= OPERATION_BYTES_MAX
            && self.inner.transport.traceparent().is_none()
            && !self.inner.turns.was_found_held(lock_call.lock);
        // A late answer still renews a lock.
        let attempt_limit =
            if lock_call.verb == Verb::Renew { left } else { self.repeatable_limit(0) };
        let (_, announced) = call.times(attempt_limit, left);
        let (mut under_way, entered) = combiner.enter(call, lock_call, may_share, announced);
        let told = match entered {
            Entered::Seated(told) => told,
            Entered::Alone => return Travel::Alone(Some(under_way)),
            Entered::Following(released) => {
                match released {
                    // A try that overtook the release would find the lock still held.
                    Some(released) => drop(timeout(LINGER, released).await),
                    None => tokio::task::yield_now().await,
                }
                return Travel::Alone(Some(under_way));
            }
        };
        // The batch has a time-out of its own, so no call is sent again while its batch is open.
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

    /// Flushes the queue whenever there is room. A call whose seat was dropped goes alone.
    async fn flush_until_told(
        &self,
        combiner: &Combiner,
        mut told: oneshot::Receiver<Told>,
    ) -> Told {
        let outcome = loop {
            // The callers that were woken together take their seats first.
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
