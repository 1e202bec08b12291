//! Holds the records of ended grants that are not yet in the history file, with indexes by token,
//! resource and client, so that readers find them before they are written.
//!
//! A *generation* is the set of records that the writer thread will write in one batch.

use super::tables::{client_key, resource_key};
use foldhash::HashMap;
use leasehold_core::Token;
use leasehold_core::outcome::GrantRecord;
use std::sync::Arc;

/// The link that marks the end of a linked list in `Chains`.
const NONE: u32 = u32::MAX;

/// A set of unwritten records in the order in which their grants ended, indexed by token, resource
/// and client.
#[derive(Default)]
pub(super) struct Generation {
    records: Vec<Arc<GrantRecord>>,
    tokens: HashMap<u64, u32>,
    resources: Chains,
    clients: Chains,
}

/// An index from a key to its records, as one linked list per key, newest first.
///
/// All links are in one vector, so adding a record needs no allocation of its own. That matters
/// because records are added under the lock table's write lock.
#[derive(Default)]
struct Chains {
    newest: HashMap<u64, u32>,
    before: Vec<u32>,
}

impl Chains {
    fn push(&mut self, key: u64, at: u32) {
        self.before.push(self.newest.insert(key, at).unwrap_or(NONE));
    }

    fn walk(&self, key: u64) -> impl Iterator<Item = usize> + '_ {
        let first = self.newest.get(&key).copied();
        let next = |at: &u32| self.before.get(*at as usize).copied().filter(|at| *at != NONE);
        std::iter::successors(first, next).map(|at| at as usize)
    }
}

impl Generation {
    pub(super) fn push(&mut self, record: &Arc<GrantRecord>) {
        // The length stays far below `NONE`, because applying waits when too many records are
        // unwritten.
        let at = u32::try_from(self.records.len()).unwrap_or(NONE);
        self.tokens.insert(record.grant.token.0, at);
        self.resources.push(resource_key(&record.grant.resource), at);
        self.clients.push(client_key(&record.grant.owner.client), at);
        self.records.push(Arc::clone(record));
    }

    /// All records, the one that ended first at the front.
    pub(super) fn records(&self) -> &[Arc<GrantRecord>] {
        &self.records
    }

    pub(super) fn by_token(&self, token: Token) -> Option<&Arc<GrantRecord>> {
        self.tokens.get(&token.0).and_then(|at| self.records.get(*at as usize))
    }

    /// The records whose resource has the hash `key`, newest first. Other resources with the same
    /// hash are included, so the caller must compare names.
    pub(super) fn by_resource(&self, key: u64) -> impl Iterator<Item = &Arc<GrantRecord>> + '_ {
        self.resources.walk(key).filter_map(|at| self.records.get(at))
    }

    /// The records whose client has the hash `key`, newest first. Other clients with the same hash
    /// are included, so the caller must compare names.
    pub(super) fn by_client(&self, key: u64) -> impl Iterator<Item = &Arc<GrantRecord>> + '_ {
        self.clients.walk(key).filter_map(|at| self.records.get(at))
    }
}
