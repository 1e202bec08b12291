//! What stands between a waiter and its grant, for the prediction of its wait.

use crate::command::{Acquire, Mode};
use crate::ids::{TicketId, Token};
use crate::machine::LockTable;
use crate::name::ResourceName;
use crate::queue::queue_key;
use crate::row::Ticket;
use crate::semaphore::has_room;
use crate::state::{Lock, QueueKey};
use std::cmp::Reverse;

/// Bounds the time of the read. A wait behind more waiters or holders is underestimated.
const COUNTED_MAX: usize = 4_096;

/// A request at its place in a queue.
#[derive(Debug, Clone, Copy)]
pub struct Place {
    mode: Mode,
    permits: Option<u16>,
    key: QueueKey,
}

impl Place {
    /// That of a new request without a priority.
    #[must_use]
    pub fn last(mode: Mode, permits: Option<u16>) -> Self {
        Self { mode, permits, key: (Reverse(0), TicketId(u64::MAX)) }
    }

    /// The one that this request would get.
    #[must_use]
    pub fn of_request(request: &Acquire) -> Self {
        let key = (Reverse(request.priority), TicketId(u64::MAX));
        Self { mode: request.mode, permits: request.permits, key }
    }

    /// The one that this ticket has.
    #[must_use]
    pub fn of_ticket(ticket: &Ticket) -> Self {
        Self { mode: ticket.mode, permits: ticket.permits, key: queue_key(ticket) }
    }
}

/// The holds that must end, one after the other, before a waiter is granted.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Ahead {
    /// How many they are. Readers in a row count as one, as far as their permits go.
    pub holds: usize,
    /// The live grant that is the first of them.
    pub first: Option<Token>,
    /// How many holders could each let the waiter move up by their release.
    pub side_by_side: usize,
}

impl LockTable {
    /// What a waiter at this place has before it, if holds end in the order in which they began.
    #[must_use]
    pub fn ahead(&self, resource: &ResourceName, place: Place) -> Ahead {
        let Some(lock) = self.state.locks.get(resource) else { return Ahead::default() };
        let mut line =
            self.waiters_before(lock, place).chain([(place.mode, place.permits)]).peekable();

        // Up to the first exclusive waiter, each release of a shared holder can let one waiter in.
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
            // All holders must leave, and the youngest leaves last.
            0 => (0, oldest_first.last()),
            _ => (releases.div_ceil(holders), oldest_first.nth((releases - 1) % holders)),
        };
        Ahead { holds: turns + whole_holds(lock, line), first, side_by_side }
    }

    /// The mode and the permits of each.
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

/// How often the lock must become free until the last of `line` has it.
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
