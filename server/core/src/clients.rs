//! Counts the leases, grants, tickets and remembered requests of each *owner*, which is a principal
//! (an authenticated identity) together with a client id. A *ticket* is a place in a lock's queue.
//! A request is *remembered* by its id, also for a while after its end, so that a retry learns what
//! the first attempt got.
//!
//! The map also holds the one shared copy of each owner's names, to which all of that owner's
//! grants and leases point.

use crate::cow_map::CowMap;
use crate::name::Owner;
use std::cmp::Ordering;
use std::collections::VecDeque;
use std::sync::Arc;

/// How many leases, grants, tickets and remembered requests one owner has.
#[derive(Debug, Clone, Default)]
pub(crate) struct Client {
    pub(crate) leases: u32,
    pub(crate) grants: u32,
    pub(crate) tickets: u32,
    /// The owner's ended requests, as keys of `State::ended`, oldest first.
    pub(crate) ended: VecDeque<u64>,
    /// The number of the owner's waiting or granted requests that have a request id.
    pub(crate) requests: u32,
}

impl Client {
    /// Whether the owner has nothing left. `grants` needs no check, because every grant is on one
    /// of the owner's leases.
    pub(crate) fn is_idle(&self) -> bool {
        self.leases == 0 && self.tickets == 0 && self.requests == 0 && self.ended.is_empty()
    }
}

/// The key of an owner: the checksum of its client id, then the owner itself.
///
/// Every command searches this map, and comparing numbers is faster than comparing names. The
/// resulting order is arbitrary, which is safe because no outcome depends on it.
type Key = (u64, Arc<Owner>);

#[derive(Debug, Clone, Default)]
pub(crate) struct Clients(CowMap<Key, Client>);

impl Clients {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn get(&self, owner: &Owner) -> Option<&Client> {
        self.entry(owner).map(|(_, client)| client)
    }

    /// The stored copy of `owner`, which callers share instead of allocating another.
    pub(crate) fn get_key(&self, owner: &Owner) -> Option<&Arc<Owner>> {
        self.entry(owner).map(|((_, owner), _)| owner)
    }

    fn entry(&self, owner: &Owner) -> Option<&(Key, Client)> {
        self.0.get_by(compare_with(owner))
    }

    pub(crate) fn get_or_default(&mut self, owner: &Arc<Owner>) -> (&Arc<Owner>, &mut Client) {
        let ((_, owner), client) =
            self.0.get_or_default_by(compare_with(owner), || key(owner.clone()));
        (owner, client)
    }

    pub(crate) fn remove(&mut self, owner: &Arc<Owner>) {
        self.0.remove(&key(owner.clone()));
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Arc<Owner>, &Client)> {
        self.0.iter().map(|((_, owner), client)| (owner, client))
    }
}

/// Returns a function that compares a key of the map with `owner`.
///
/// Most callers pass the very copy of the owner that the map stores. The function therefore
/// compares the addresses first, and reads the names only if the addresses differ.
fn compare_with(owner: &Owner) -> impl Fn(&Key) -> Ordering {
    let wanted = (owner.client.checksum(), owner);
    move |(checksum, stored)| match std::ptr::eq(&**stored, owner) {
        true => Ordering::Equal,
        false => (*checksum, &**stored).cmp(&wanted),
    }
}

fn key(owner: Arc<Owner>) -> Key {
    (owner.client.checksum(), owner)
}
