//! Remembers the recent denials of waiting requests, so that every open attempt of such a request
//! gets the same denial.
//!
//! A client may send a waiting request again with the same id, so several *attempts* can wait on
//! one *ticket* (a place in a lock's queue). When a policy denies one attempt, the ticket leaves
//! the queue, and the node tells the other attempts only that it was denied, and not why.
//!
//! Those attempts cannot get the reason by running the policies again. Say that a policy has
//! answered "not before 12:00", and it is now 12:00. They would find no reason, and their client
//! would get a final 403 that no policy has given.

use super::Evaluator;
use leasehold_convert::problem;
use leasehold_core::command::Acquire;
use leasehold_core::row::Ticket;
use leasehold_core::{Owner, RequestId};
use leasehold_node::{Failure, date_of};
use leasehold_wire::api::Problem;
use parking_lot::Mutex;
use std::collections::VecDeque;

/// The most denials that are kept. The other attempts read a denial one commit after it is noted,
/// so few are needed at a time.
const KEPT_MAX: usize = 1_024;

/// The last denials of waiters, newest first.
pub(crate) type Denials = Mutex<VecDeque<(Owner, RequestId, Problem<'static>)>>;

impl Evaluator {
    /// Adds to a denial how long its waiter has waited, and keeps the denial for the other
    /// attempts. Call it before the ticket is told to leave, because that wakes the other attempts.
    pub(crate) fn note_denial(
        &self,
        asked: &Acquire,
        ticket: Option<&Ticket>,
        denial: &mut Problem<'static>,
    ) {
        let now_ms = self.node.wall_clock_ms();
        denial.waited_ms = ticket.map(|it| now_ms.saturating_sub(date_of(it.asked_at_ms)));
        // Only a request with an id can have several attempts.
        let Some(id) = &asked.request_id else { return };
        let mut kept = self.denials.lock();
        kept.truncate(KEPT_MAX - 1);
        kept.push_front((asked.owner.clone(), id.clone(), denial.clone()));
    }

    /// The denial that another attempt of this request has got. If it is no longer kept, the client
    /// is told to repeat the request, and so gets a verdict of its own.
    pub(crate) fn denial_of(&self, asked: &Acquire) -> Problem<'static> {
        let request_id = asked.request_id.clone();
        let kept = self.denials.lock();
        match kept
            .iter()
            .find(|(owner, id, _)| *owner == asked.owner && Some(id) == request_id.as_ref())
        {
            Some((.., denial)) => denial.clone(),
            None => problem::of(Failure::OutcomeUnknown { request_id }),
        }
    }
}
