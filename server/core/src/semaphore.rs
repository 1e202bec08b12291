//! Semaphores: a shared request with `permits` is granted only while fewer than that many hold the
//! lock, and gets the lowest free slot.
//!
//! Each request brings its own number, so a semaphore is never created or removed, and a rolling
//! deployment can change it. Fewer than N holders cannot fill N slots, so a slot is always below the
//! `permits` of its request.

use crate::command::{Acquire, Mode};
use crate::cow_map::CowMap;
use crate::name::ResourceName;
use crate::outcome::{Grant, Permit};
use crate::state::{Lock, State};
use std::collections::BTreeSet;

/// The slots that are taken, each with the `permits` of its holder. They are derived from the
/// grants, and kept apart so that other locks pay nothing for them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Slots(CowMap<(ResourceName, u16), u16>);

impl Slots {
    /// The permit for a request that the holders admit.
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

    /// The highest `permits` among the holders. It bounds how many have a permit.
    pub(crate) fn permits(&self, resource: &ResourceName) -> Option<u16> {
        self.of(resource).map(|taken| taken.permits).max()
    }

    /// The lowest slot comes first.
    fn of(&self, resource: &ResourceName) -> impl Iterator<Item = Permit> {
        let all = (resource.clone(), 0)..=(resource.clone(), u16::MAX);
        self.0.range(all).map(|((_, slot), permits)| Permit { slot: *slot, permits: *permits })
    }
}

impl PartialEq for Slots {
    fn eq(&self, other: &Self) -> bool {
        self.0.iter().eq(other.0.iter())
    }
}

/// Whether a request may join so many shared holders.
pub(crate) fn has_room(holders: usize, permits: Option<u16>) -> bool {
    permits.is_none_or(|permits| holders < usize::from(permits))
}

/// The most holders that such a request can be one of.
pub(crate) fn holders_max(mode: Mode, permits: Option<u16>) -> usize {
    match mode {
        Mode::Exclusive => 1,
        Mode::Shared => permits.map_or(usize::MAX, usize::from),
    }
}

impl Lock {
    /// Whether the holders let such a request in. A called ticket counts as a holder, and must
    /// still fit afterwards.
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
    /// Whether the grants that a request declares use up its permits by themselves.
    pub(crate) fn holds_all_permits(&self, request: &Acquire) -> bool {
        let Some(permits) = request.permits else { return false };
        let own = self.declared_grants(request).filter(|grant| grant.resource == request.resource);
        let tokens: BTreeSet<_> = own.map(|grant| grant.token).collect();
        tokens.len() >= usize::from(permits)
    }
}
