//! Counts the holders and waiters ahead of a request, so that the leader can predict its wait.
//!
//! A *ticket* is a waiter's entry in a lock's queue. A shared request may have `permits`, which
//! makes the lock a semaphore: the request is granted only while the lock has fewer holders than
//! that.

use crate::command::{Acquire, Mode};
use crate::ids::{TicketId, Token};
use crate::machine::LockTable;
use crate::name::ResourceName;
use crate::queue::queue_key;
use crate::row::Ticket;
use crate::semaphore::has_room;
use crate::state::{Lock, QueueKey};
use std::cmp::Reverse;

/// The most waiters, and the most holders, that one prediction looks at. This bounds the time of
/// the read. If there are more, the predicted wait is too short.
const COUNTED_MAX: usize = 4_096;

/// A request's position in a queue, with the mode and the permits that it asks for.
#[derive(Debug, Clone, Copy)]
pub struct Place {
    mode: Mode,
    permits: Option<u16>,
    key: QueueKey,
}

impl Place {
    /// The place that a new request of priority 0 would get: the end of the queue.
    #[must_use]
    pub fn last(mode: Mode, permits: Option<u16>) -> Self {
        Self { mode, permits, key: (Reverse(0), TicketId(u64::MAX)) }
    }

    /// The place that this new request would get: behind all waiters of its own or a higher
    /// priority.
    #[must_use]
    pub fn of_request(request: &Acquire) -> Self {
        let key = (Reverse(request.priority), TicketId(u64::MAX));
        Self { mode: request.mode, permits: request.permits, key }
    }

    /// The place that this ticket has in its queue now.
    #[must_use]
    pub fn of_ticket(ticket: &Ticket) -> Self {
        Self { mode: ticket.mode, permits: ticket.permits, key: queue_key(ticket) }
    }
}

/// Describes how many holds must end, one after the other, before a waiter gets the lock. A *hold*
/// is one period in which a holder, or a group of shared holders, has the lock.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Ahead {
    /// The number of holds that must end in sequence. Consecutive shared requests hold the lock
    /// together, so they count as one hold as long as their permits leave room for them.
    pub holds: usize,
    /// The current grant whose end finishes the first of those holds, if the lock is held.
    pub first: Option<Token>,
    /// The number of current holders that could each move the waiter up by releasing. It is above 1
    /// only for a shared lock with no exclusive request up to the waiter's place.
    pub side_by_side: usize,
}

impl LockTable {
    /// Counts the holds that must end before a waiter at `place` gets the lock. Assumes that
    /// holders release in the order in which they were granted.
    #[must_use]
    pub fn ahead(&self, resource: &ResourceName, place: Place) -> Ahead {
        let Some(lock) = self.state.locks.get(resource) else { return Ahead::default() };
        let mut line =
            self.waiters_before(lock, place).chain([(place.mode, place.permits)]).peekable();

        // If the lock is shared now, the shared requests before the first exclusive one need not
        // wait for all holders: each release makes room for one of them. Count how many releases
        // they need to fit within their permits.
        let holders = lock.holders.len();
        let is_pool = lock.shared && holders > 0;
        let mut joined = holders;
        let mut releases = 0;
        while is_pool && let Some((_, permits)) = line.next_if(|(mode, _)| *mode == Mode::Shared) {
            joined += 1;
            let beyond_permits = permits.map_or(0, |permits| joined.saturating_sub(permits.into()));
            releases = releases.max(beyond_permits);
        }
        let side_by_side = if line.peek().is_none() { holders } else { 1 };

        let mut oldest_first = lock.holders.iter().take(COUNTED_MAX);
        let (turns, first) = match releases {
            // No request in the line needs just some of the holders to leave. So the current hold
            // lasts until all have left, and we assume that the newest one leaves last.
            0 => (0, oldest_first.last()),
            // With 3 holders, 4 releases take two holds in sequence, and the first of those ends
            // when the oldest holder leaves.
            _ => (releases.div_ceil(holders), oldest_first.nth((releases - 1) % holders)),
        };
        Ahead { holds: turns + whole_holds(lock, line), first, side_by_side }
    }

    /// The mode and the permits of each waiter ahead of `place`, in queue order.
    ///
    /// A ticket is *detached* while its client has no open request for it. Later requests may pass
    /// such a ticket if the holders leave room for it, so it is left out then.
    fn waiters_before(
        &self,
        lock: &Lock,
        place: Place,
    ) -> impl Iterator<Item = (Mode, Option<u16>)> {
        let before_it = lock.queue.iter().flat_map(move |queue| queue.all.range(..place.key));
        let tickets = before_it.take(COUNTED_MAX).filter_map(|((_, id), _)| self.ticket(*id));
        let in_turn = tickets
            .filter(|it| it.attached || !self.state.skips_detached(lock, it.mode, it.permits));
        in_turn.map(|ticket| (ticket.mode, ticket.permits))
    }
}

/// How many times the lock must become completely free before the last request in `line` gets it.
/// Shared requests join the preceding shared holders while their permits allow.
fn whole_holds(lock: &Lock, line: impl Iterator<Item = (Mode, Option<u16>)>) -> usize {
    let mut holds = 0;
    let mut holders = lock.holders.len();
    let mut is_shared = lock.shared;
    for (mode, permits) in line {
        let joins = is_shared && mode == Mode::Shared && has_room(holders, permits);
        if holders > 0 && !joins {
            holds += 1;
            holders = 0;
        }
        holders += 1;
        is_shared = mode == Mode::Shared;
    }
    holds
}
