//! Counts grants and tickets (places in queues) by groups that a caller defines. A policy uses this
//! for a quota, such as one on the locks of each principal within a pattern of names. A *grouping*
//! is the rule that assigns a grant or ticket to a group, which is identified by a number.
//!
//! The first query for a grouping scans the whole lock table. From then on, the events of applied
//! entries keep its counts up to date.

use leasehold_core::outcome::{Event, EventKind};
use leasehold_core::{LockTable, Owner, ResourceName};
use leasehold_util::group::{Grouping, Names};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

/// The group that `by` assigns to a grant or ticket of `owner` on `resource`; `None` if it is in no
/// group.
#[must_use]
pub fn group_of(by: &dyn Grouping, resource: &ResourceName, owner: &Owner) -> Option<u64> {
    let (principal, client) = (owner.principal.as_str(), owner.client.as_str());
    by.group(Names { resource: resource.as_str(), domain: resource.domain(), principal, client })
}

#[derive(Debug, Default)]
pub(crate) struct Groups {
    /// Whether any grouping is being counted. While none is, requests need not lock `tallies`.
    in_use: AtomicBool,
    tallies: Mutex<Vec<Tally>>,
}

#[derive(Debug)]
struct Tally {
    /// Weak, so that the counts are dropped once the caller has dropped the grouping.
    grouping: Weak<dyn Grouping>,
    /// Grants and tickets, by group.
    counts: HashMap<u64, (u32, u32)>,
}

impl Tally {
    fn add(&mut self, group: Option<u64>, grants: i32, tickets: i32) {
        let Some(group) = group else { return };
        let count = self.counts.entry(group).or_default();
        *count = (count.0.saturating_add_signed(grants), count.1.saturating_add_signed(tickets));
        if *count == (0, 0) {
            self.counts.remove(&group);
        }
    }
}

impl Groups {
    /// The numbers of grants and tickets in a group.
    ///
    /// The first call for a grouping scans the table. The caller holds the table lock, so no entry
    /// is applied between that scan and the first event that updates the counts.
    pub(crate) fn count(
        &self,
        table: &LockTable,
        by: &Arc<dyn Grouping>,
        group: u64,
    ) -> (u32, u32) {
        let (mut tallies, grouping) = (self.tallies.lock(), Arc::downgrade(by));
        let known = tallies.iter().position(|tally| tally.grouping.ptr_eq(&grouping));
        let at = known.unwrap_or_else(|| {
            let mut tally = Tally { grouping, counts: HashMap::new() };
            table.grants().for_each(|it| tally.add(group_of(&**by, &it.resource, &it.owner), 1, 0));
            table
                .tickets()
                .for_each(|it| tally.add(group_of(&**by, &it.resource, &it.owner), 0, 1));
            tallies.push(tally);
            self.in_use.store(true, Ordering::Release);
            tallies.len() - 1
        });
        tallies[at].counts.get(&group).copied().unwrap_or_default()
    }

    /// The groups of a grant or ticket of `owner` on `resource`, at most one for each grouping that
    /// is being counted.
    pub(crate) fn of(&self, resource: &ResourceName, owner: &Owner) -> Vec<u64> {
        if !self.in_use.load(Ordering::Acquire) {
            return Vec::new();
        }
        let tallies = self.tallies.lock();
        tallies
            .iter()
            .filter_map(|it| group_of(&*it.grouping.upgrade()?, resource, owner))
            .collect()
    }

    pub(crate) fn record(&self, events: &[Event]) {
        if !self.in_use.load(Ordering::Acquire) {
            return;
        }
        let mut tallies = self.tallies.lock();
        tallies.retain_mut(|tally| {
            let Some(by) = tally.grouping.upgrade() else { return false };
            for event in events {
                let (resource, owner, grants, tickets) = match &event.kind {
                    EventKind::Granted { grant, .. } => {
                        // A grant to a waiter also ends its ticket.
                        (&grant.resource, &grant.owner, 1, -i32::from(grant.ticket.is_some()))
                    }
                    EventKind::Ended(record) => {
                        (&record.grant.resource, &record.grant.owner, -1, 0)
                    }
                    EventKind::Queued { resource, owner, .. } => (resource, owner, 0, 1),
                    EventKind::Left { resource, owner, .. } => (resource, owner, 0, -1),
                    _ => continue,
                };
                tally.add(group_of(&*by, resource, owner), grants, tickets);
            }
            true
        });
        self.in_use.store(!tallies.is_empty(), Ordering::Release);
    }

    pub(crate) fn forget(&self) {
        self.tallies.lock().clear();
    }
}
