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
        let holders = lock.holders.len();
        match self.releases_until_permit(lock, place) {
            Some(releases) => Ahead {
                holds: releases.div_ceil(holders),
                first: lock.holders.iter().nth((releases - 1) % holders),
                side_by_side: holders,
            },
            // All holders must leave, and the youngest leaves last.
            None => Ahead {
                holds: self.whole_holds(lock, place),
                first: lock.holders.iter().take(COUNTED_MAX).last(),
                side_by_side: 1,
            },
        }
    }

    /// `None` unless it waits for a full pool, where each release lets one waiter in.
    fn releases_until_permit(&self, lock: &Lock, place: Place) -> Option<usize> {
        let permits = usize::from(place.permits?);
        let holders = lock.holders.len();
        if !lock.shared || !(1..=COUNTED_MAX).contains(&holders) {
            return None;
        }
        let mut before_it = holders;
        for (mode, _) in self.waiters_before(lock, place) {
            if mode == Mode::Exclusive {
                return None;
            }
            before_it += 1;
        }
        (before_it >= permits).then(|| before_it + 1 - permits)
    }

    fn whole_holds(&self, lock: &Lock, place: Place) -> usize {
        let mut holds = 0;
        let mut holders = lock.holders.len();
        let mut is_shared = lock.shared;
        for (mode, permits) in self.waiters_before(lock, place).chain([(place.mode, place.permits)])
        {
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

    /// The mode and the permits of each.
    fn waiters_before(
        &self,
        lock: &Lock,
        place: Place,
    ) -> impl Iterator<Item = (Mode, Option<u16>)> {
        let waiters = self.state.waiters(lock).into_iter();
        let before_it = waiters.flat_map(move |waiters| waiters.range(..place.key));
        before_it.take(COUNTED_MAX).map(|((_, id), mode)| match mode {
            Mode::Exclusive => (*mode, None),
            Mode::Shared => (*mode, self.ticket(*id).and_then(|ticket| ticket.permits)),
        })
    }
}
