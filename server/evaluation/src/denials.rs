//! Tells every open attempt of a waiting request the same denial.
//!
//! A denial ends all attempts on a ticket, but the node tells the others only that one was denied.
//! They cannot ask the policies for the words: a pause may have ended in that moment, and the
//! attempt would be left with a final 403 that no policy has given.

use super::Evaluator;
use leasehold_convert::problem;
use leasehold_core::command::Acquire;
use leasehold_core::row::Ticket;
use leasehold_core::{Owner, RequestId};
use leasehold_node::{Failure, date_of};
use leasehold_wire::api::Problem;
use parking_lot::Mutex;
use std::collections::VecDeque;

/// The other attempts read a denial one commit after it is noted, so few are needed at a time.
const KEPT_MAX: usize = 1_024;

/// The last denials of waiters, newest first.
pub(crate) type Denials = Mutex<VecDeque<(Owner, RequestId, Problem<'static>)>>;

impl Evaluator {
    /// Adds to a denial how long its waiter has waited, and keeps the denial for the other attempts.
    /// Call it before the ticket is told to leave.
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
