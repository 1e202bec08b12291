//! Each owner's usage, and the one stored copy of its name.

use crate::cow_map::CowMap;
use crate::name::Owner;
use std::collections::VecDeque;
use std::sync::Arc;

/// One owner's usage.
#[derive(Debug, Clone, Default)]
pub(crate) struct Client {
    pub(crate) leases: u32,
    pub(crate) grants: u32,
    pub(crate) tickets: u32,
    /// Its ended requests, oldest first.
    pub(crate) ended: VecDeque<u64>,
    /// Its live requests that carry an id.
    pub(crate) requests: u32,
}

impl Client {
    pub(crate) fn is_idle(&self) -> bool {
        self.leases == 0 && self.tickets == 0 && self.requests == 0 && self.ended.is_empty()
    }
}

/// Every command searches the clients, so a key begins with a number. No outcome depends on the order.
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

    /// The stored copy of the owner.
    pub(crate) fn get_key(&self, owner: &Owner) -> Option<&Arc<Owner>> {
        self.entry(owner).map(|((_, owner), _)| owner)
    }

    fn entry(&self, owner: &Owner) -> Option<&(Key, Client)> {
        let wanted = (owner.client.checksum(), owner);
        self.0.get_by(|(checksum, stored)| (*checksum, &**stored).cmp(&wanted))
    }

    pub(crate) fn get_or_default(&mut self, owner: &Arc<Owner>) -> (&Arc<Owner>, &mut Client) {
        let ((_, owner), client) = self.0.get_or_default(&key(owner.clone()));
        (owner, client)
    }

    pub(crate) fn remove(&mut self, owner: &Arc<Owner>) {
        self.0.remove(&key(owner.clone()));
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Arc<Owner>, &Client)> {
        self.0.iter().map(|((_, owner), client)| (owner, client))
    }
}

fn key(owner: Arc<Owner>) -> Key {
    (owner.client.checksum(), owner)
}
