//! Finds the grants, leases and clients that belong to a few locks, such as those that a small
//! team's credentials may use (their *scope*).
//!
//! The lists of grants, leases and clients are not ordered by lock name. To fill a page for one
//! scope or name prefix, a scan of such a list must skip the entries of everybody else, which is
//! slow if the scope has few entries. A *census* works the other way round: it reads the matching
//! locks, and collects the tokens, leases and owners of their holders and waiters. Pages are then
//! taken from those sets.
//!
//! The cost of a census grows with the number of matching locks, grants and tickets (places in
//! queues). So it gives up at a limit, and the caller then falls back on the scan.
//!
//! A census reads all its locks from one state of the table. If the table could change in between,
//! the census could miss a client that releases a lock which has not been read yet, and acquires
//! one which has.

use crate::ids::{LeaseId, Token};
use crate::index::ByClientId;
use crate::list::{ClientView, LeasesAfter, LockFilter, Page, Slice};
use crate::live::cut;
use crate::machine::LockTable;
use crate::name::{Owner, Principal};
use crate::outcome::Grant;
use crate::view::{LeaseView, LockView};
use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Unbounded};
use std::sync::Arc;

/// The tokens, leases and owners of all holders and waiters of the locks that match a filter, at
/// one revision of the table.
#[derive(Debug, Default)]
pub struct Census {
    locks: usize,
    tickets: usize,
    tokens: BTreeSet<Token>,
    leases: BTreeSet<LeaseId>,
    owners: BTreeSet<ByClientId>,
}

impl Census {
    /// Takes a census of the locks that match `filter`. Returns `None` if that would read more than
    /// `max` locks, or more than `max` grants and tickets.
    #[must_use]
    pub fn take(table: &LockTable, filter: &LockFilter, max: usize) -> Option<Self> {
        let locks =
            table.scan_locks(filter, Page::bounded(max, max), |name, it, _| Some((name, it)));
        let sizes = locks.items.iter().map(|(_, lock)| lock.holders.len() + lock.queue_len());
        if locks.next.is_some() || sizes.sum::<usize>() > max {
            return None;
        }
        let mut census = Self { locks: locks.items.len(), ..Self::default() };
        for (name, lock) in locks.items {
            let LockView { holders, queue, .. } = table.view_of(name, lock, max, max);
            census.tickets += queue.len();
            census.tokens.extend(holders.iter().map(|it| it.token));
            let held = holders.iter().map(|it| (it.lease, &it.owner));
            for (lease, owner) in held.chain(queue.iter().map(|it| (it.lease, &it.owner))) {
                census.leases.insert(lease);
                census.owners.insert(ByClientId(Arc::clone(owner)));
            }
        }
        Some(census)
    }

    /// The numbers of locks, grants, tickets, leases and owners in the census, in that order.
    #[must_use]
    pub fn totals(&self) -> [usize; 5] {
        [self.locks, self.tokens.len(), self.tickets, self.leases.len(), self.owners.len()]
    }

    /// Like [`LockTable::newest_grants`], but only among the grants of the census.
    pub fn newest_grants(
        &self,
        table: &LockTable,
        before: Option<Token>,
        limit: usize,
        wanted: impl Fn(&Grant) -> bool,
    ) -> Slice<Arc<Grant>, Token> {
        let tokens = self.tokens.range((Unbounded, before.map_or(Unbounded, Excluded))).rev();
        cut(tokens.map(|token| (*token, table.grant(*token))), limit, wanted)
    }

    /// Returns the lease with the next id after the cursor `after`, as a page of
    /// [`LockTable::leases`] with at most one item.
    ///
    /// Besides the leases in the census, this finds the leases that one of the `principals`
    /// (authenticated callers) has opened separately, and not as part of an acquire. Such a lease
    /// may have no grant or ticket, and the census cannot find it through any lock then.
    #[must_use]
    pub fn next_lease(
        &self,
        table: &LockTable,
        principals: &BTreeSet<Principal>,
        after: Option<LeasesAfter>,
    ) -> Slice<LeaseView, LeasesAfter> {
        let from = match after {
            Some(LeasesAfter::Lease(id)) => Excluded(id),
            _ => Unbounded,
        };
        let opened = principals.iter().filter_map(|it| table.state.index.first_lease_by(it, from));
        let id = opened.chain(self.leases.range((from, Unbounded)).next().copied()).min();
        let items = id.and_then(|id| table.lease_view(id, 0)).into_iter().collect();
        Slice { items, next: id.map(LeasesAfter::Lease) }
    }

    /// Returns the census's next owner after the cursor `after`, as a page of
    /// [`LockTable::clients`] with at most one item.
    #[must_use]
    pub fn next_client(&self, table: &LockTable, after: Option<Owner>) -> Slice<ClientView, Owner> {
        let from = after.map_or(Unbounded, |owner| Excluded(ByClientId(Arc::new(owner))));
        let owner = self.owners.range((from, Unbounded)).next().map(|it| &it.0);
        let items = owner.and_then(|owner| table.client_view(owner)).into_iter().collect();
        Slice { items, next: owner.map(|owner| (**owner).clone()) }
    }
}
