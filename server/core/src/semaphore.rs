//! Semaphores: a shared request with `permits` is granted only while fewer than that many hold the
//! lock, and gets the lowest free *slot*, a number from 0 up that no other holder has.
//!
//! Each request brings its own `permits`. So a semaphore is never created or removed, and a rolling
//! deployment can change its size. A request with N permits is granted only beside fewer than N
//! holders. They cannot fill all N slots, so its slot is always below N.

use crate::command::{Acquire, Mode};
use crate::cow_map::CowMap;
use crate::name::ResourceName;
use crate::outcome::{Grant, Permit};
use crate::state::{Lock, State};
use std::collections::BTreeSet;

/// The taken slots of all semaphores, by resource and slot number, each with the `permits` of its
/// holder.
///
/// They are derived from the grants. They are kept outside of `Lock`, so that ordinary locks need
/// no memory for them.
#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Slots(CowMap<(ResourceName, u16), u16>);

impl Slots {
    /// The permit with the lowest free slot of `resource`, or `None` for a request without
    /// `permits`. The caller must have checked that the holders admit the request.
    pub(crate) fn next(&self, resource: &ResourceName, permits: Option<u16>) -> Option<Permit> {
        let permits = permits?;
        let mut slot = 0;
        for taken in self.of(resource) {
            if taken.slot != slot {
                break;
            }
            slot += 1;
        }
        Some(Permit { slot, permits })
    }

    /// Whether the grant's slot, if it has one, is in range and free.
    pub(crate) fn fits(&self, grant: &Grant) -> bool {
        grant.permit.is_none_or(|Permit { slot, permits }| {
            slot < permits && !self.0.contains(&(grant.resource.clone(), slot))
        })
    }

    pub(crate) fn take(&mut self, grant: &Grant) {
        if let Some(Permit { slot, permits }) = grant.permit {
            self.0.insert((grant.resource.clone(), slot), permits);
        }
    }

    pub(crate) fn free(&mut self, grant: &Grant) {
        if let Some(Permit { slot, .. }) = grant.permit {
            self.0.remove(&(grant.resource.clone(), slot));
        }
    }

    /// The highest `permits` among the holders of `resource`, or `None` if no holder has a permit.
    /// At most this many holders have one.
    pub(crate) fn permits(&self, resource: &ResourceName) -> Option<u16> {
        self.of(resource).map(|taken| taken.permits).max()
    }

    /// The permits of the holders of `resource`, lowest slot first.
    fn of(&self, resource: &ResourceName) -> impl Iterator<Item = Permit> {
        let all = (resource.clone(), 0)..=(resource.clone(), u16::MAX);
        self.0.range(all).map(|((_, slot), permits)| Permit { slot: *slot, permits: *permits })
    }
}

/// Whether a shared request with these `permits` may join this many holders. A request without
/// permits always may.
pub(crate) fn has_room(holders: usize, permits: Option<u16>) -> bool {
    permits.is_none_or(|permits| holders < usize::from(permits))
}

/// The most holders, itself included, that a request with this mode and these permits tolerates.
pub(crate) fn holders_max(mode: Mode, permits: Option<u16>) -> usize {
    match mode {
        Mode::Exclusive => 1,
        Mode::Shared => permits.map_or(usize::MAX, usize::from),
    }
}

impl Lock {
    /// Whether the current holders leave room for a request with this mode and these permits.
    ///
    /// A *called* waiter is one whose turn has come, but whose policies must be evaluated again
    /// first. It counts as a holder meanwhile, and its own limit on holders applies too. For
    /// example, beside one holder and a called waiter with 2 permits, a request with 5 permits does
    /// not fit. So a called waiter can always be granted once its policies have allowed it.
    pub(crate) fn admits(&self, mode: Mode, permits: Option<u16>) -> bool {
        let mut taken = self.holders.len();
        let mut room = holders_max(mode, permits);
        if let Some(queue) = &self.queue
            && let Some((least_room, _)) = queue.called.first()
        {
            taken += queue.called.len();
            room = room.min(*least_room);
        }
        self.is_compatible_with(mode) && taken < room
    }
}

impl State {
    /// Whether the client's own grants on this semaphore, which the request lists in `holding`,
    /// alone use up the request's permits. Its wait would then be a deadlock with itself.
    pub(crate) fn holds_all_permits(&self, request: &Acquire) -> bool {
        let Some(permits) = request.permits else { return false };
        let own = self.declared_grants(request).filter(|grant| grant.resource == request.resource);
        let tokens: BTreeSet<_> = own.map(|grant| grant.token).collect();
        tokens.len() >= usize::from(permits)
    }
}
