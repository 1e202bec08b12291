//! Finds the grants, leases and clients of a scope or a prefix, by going through its locks.
//!
//! The lists of those are not ordered by the names of locks. So a scan for a quiet team's page
//! passes the entries of all other teams. A census costs as much as the team has locks, which is
//! too much for a busy team. A list therefore advances both in turns, and uses the census if that
//! is complete before the scan has filled the page.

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

/// What the locks that match a filter have, as far as they have been read.
#[derive(Debug, Default)]
pub struct Census {
    filter: LockFilter,
    is_complete: bool,
    locks: usize,
    tickets: usize,
    tokens: BTreeSet<Token>,
    leases: BTreeSet<LeaseId>,
    owners: BTreeSet<ByClientId>,
}

impl Census {
    /// Starts a census of the locks that match `filter`.
    #[must_use]
    pub fn new(filter: LockFilter) -> Self {
        Self { filter, ..Self::default() }
    }

    /// Reads up to `limit` more locks, and returns the census if it is complete. The table may
    /// change between two calls.
    pub fn advance(&mut self, table: &LockTable, limit: usize) -> Option<&Self> {
        if self.is_complete {
            return Some(self);
        }
        let view = |name, lock| Some(table.view_of(name, lock, usize::MAX, usize::MAX));
        let slice = table.scan_locks(&self.filter, Page::bounded(limit, limit), view);
        for LockView { holders, queue, .. } in slice.items {
            self.locks += 1;
            self.tickets += queue.len();
            self.tokens.extend(holders.iter().map(|it| it.token));
            let held = holders.iter().map(|it| (it.lease, &it.owner));
            for (lease, owner) in held.chain(queue.iter().map(|it| (it.lease, &it.owner))) {
                self.leases.insert(lease);
                self.owners.insert(ByClientId(Arc::clone(owner)));
            }
        }
        self.filter.after = slice.next;
        self.is_complete = self.filter.after.is_none();
        self.is_complete.then_some(self)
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
