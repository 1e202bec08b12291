//! Predicts how long a request would wait for a lock, and refuses waits that would time out anyway.
//!
//! The leader remembers how long each contended lock is typically held. A prediction combines that
//! with the number of *holds* ahead of the request, that is, of holders or groups of shared holders
//! that must finish first. A refusal tells the client after what delay a retry should succeed.
//!
//! *Unapplied* requests are those for the same lock that are still on their way through the Raft
//! log. The lock table does not show them yet, so the caller passes their number.

use super::Node;
use crate::answer::{Call, Failure, Wait, WaitRefused};
use crate::runtime;
use leasehold_core::ahead::{Ahead, Place};
use leasehold_core::command::{Acquire, Mode};
use leasehold_core::outcome::{Bound, Refusal};
use leasehold_core::{LockTable, ResourceName};
use leasehold_gate::Prediction;
use std::time::Duration;

/// The shortest retry delay for a full queue. The queue has room again after one hold, which may be
/// very short, but a crowd of refused clients must not come back that often.
const RETRY_FULL_MIN: Duration = Duration::from_millis(250);
const RETRY_MAX: Duration = Duration::from_secs(3_600);

impl Node {
    /// The predicted wait at a place in the queue. `None` if there is no wait, or no hold times of
    /// this lock are known.
    pub(crate) fn predict(
        &self,
        table: &LockTable,
        resource: &ResourceName,
        place: Place,
    ) -> Option<Prediction> {
        self.predict_behind(table, resource, table.ahead(resource, place))
    }

    fn predict_behind(
        &self,
        table: &LockTable,
        resource: &ResourceName,
        ahead: Ahead,
    ) -> Option<Prediction> {
        if ahead.holds == 0 {
            return None;
        }
        self.hub().memory().ages.predict(table, resource, ahead)
    }

    /// The predicted wait of a new request, behind the queue and the `unapplied` requests.
    fn predict_new(
        &self,
        table: &LockTable,
        request: &Acquire,
        unapplied: usize,
    ) -> Option<Prediction> {
        let mut ahead = table.ahead(&request.resource, Place::of_request(request));
        // The unapplied requests surely go first only if this one is exclusive and has the lowest
        // priority. Otherwise they may share the lock with it, or be overtaken by it.
        if request.mode == Mode::Exclusive && request.priority == 0 {
            ahead.holds += unapplied;
        }
        self.predict_behind(table, &request.resource, ahead)
    }

    /// Refuses a new request if its wait, or its deadline, may well end before its turn comes.
    pub(crate) fn shed_early(
        &self,
        table: &LockTable,
        (call, wait): (Call, Wait),
        request: &Acquire,
        unapplied: usize,
    ) -> Result<(), Failure> {
        let ends = call.received + Duration::from_millis(wait.ms);
        let left =
            ends.min(call.deadline.unwrap_or(ends)).saturating_duration_since(runtime::now());
        let prediction = self.predict_new(table, request, unapplied);
        // `at_most` is the likeliest wait plus a margin, and is seldom exceeded.
        let Some(prediction) = prediction.filter(|it| it.at_most > left) else { return Ok(()) };
        Err(Failure::WaitRefused(Box::new(WaitRefused {
            queue_max: None,
            queue_length: table.queue_len(&request.resource) + unapplied,
            predicted_ms: runtime::ms(prediction.wait),
            retry_after_ms: runtime::ms(fits_after(prediction, left)),
        })))
    }

    /// If `failure` is the refusal of a full queue, adds the predicted wait and a delay for the
    /// retry. Any other failure is returned unchanged.
    pub(crate) fn add_retry(&self, failure: Failure, request: &Acquire, wait: Wait) -> Failure {
        let Failure::Refused(Refusal::Full { bound: Bound::Queue, max: max @ 1.., queue_length }) =
            failure
        else {
            return failure;
        };
        let table = self.table();
        let unapplied = queue_length.saturating_sub(table.queue_len(&request.resource));
        let Some(prediction) = self.predict_new(&table, request, unapplied) else { return failure };
        let retry_after = fits_after(prediction, Duration::from_millis(wait.ms));
        Failure::WaitRefused(Box::new(WaitRefused {
            queue_max: Some(max),
            queue_length,
            predicted_ms: runtime::ms(prediction.wait),
            retry_after_ms: runtime::ms(retry_after.max(RETRY_FULL_MIN)),
        }))
    }
}

/// The delay after which a request that waits for `wait` would get the lock in time, if nobody else
/// joined the queue. It is at least one typical hold.
pub(crate) fn fits_after(prediction: Prediction, wait: Duration) -> Duration {
    let least = prediction.hold.max(Duration::from_millis(1));
    prediction.at_most.saturating_sub(wait).max(least).min(RETRY_MAX)
}
