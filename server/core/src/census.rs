//! Finds the grants, leases and clients of a scope or a prefix, by going through its locks.
//!
//! The lists of those are not ordered by the names of locks. So a scan for a quiet team's page
//! passes the entries of all other teams. A census costs as much as the team holds, which is too
//! much for a busy team, so that team's lists use the scan.
//!
//! A census is taken in one step. In several, it could miss a client that moves from a lock that is
//! still to be read to a lock that has been read.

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

/// What the locks that match a filter had at one revision.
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
        let locks = table.scan_locks(filter, Page::bounded(max, max), |name, it| Some((name, it)));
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

    /// The numbers of locks, grants, tickets, leases and owners.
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

    /// A page of [`LockTable::leases`] with at most one lease, which is either in the census or an
    /// explicit lease of one of the `principals`. Such a lease may be empty, and then no lock leads
    /// to it.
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

    /// A page of [`LockTable::clients`] with at most one owner, which is in the census.
    #[must_use]
    pub fn next_client(&self, table: &LockTable, after: Option<Owner>) -> Slice<ClientView, Owner> {
        let from = after.map_or(Unbounded, |owner| Excluded(ByClientId(Arc::new(owner))));
        let owner = self.owners.range((from, Unbounded)).next().map(|it| &it.0);
        let items = owner.and_then(|owner| table.client_view(owner)).into_iter().collect();
        Slice { items, next: owner.map(|owner| (**owner).clone()) }
    }
}
