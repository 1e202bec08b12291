//! Counts the live grants of each domain (the part of a lock's name before the first slash), for
//! the statistics on holders.
//!
//! Grants that a client has won in a leader election are left out. They are held indefinitely, and
//! so say nothing about the load on the resource behind a domain's locks.

use foldhash::HashMap;
use leasehold_core::outcome::Grant;
use std::collections::hash_map::Entry;
use std::hash::BuildHasher as _;

/// The number of live grants, by domain and in all.
///
/// The key is a hash of the domain's name, so that counting a grant copies no name. A collision
/// would only add the counts of two domains together.
#[derive(Debug, Default)]
pub(crate) struct Census {
    by_domain: HashMap<u64, u64>,
    total: u64,
}

impl Census {
    pub(crate) fn add(&mut self, grant: &Grant) {
        if !grant.is_elected() {
            *self.by_domain.entry(self.key(grant.resource.domain())).or_default() += 1;
            self.total += 1;
        }
    }

    pub(crate) fn remove(&mut self, grant: &Grant) {
        let entry = self.by_domain.entry(self.key(grant.resource.domain()));
        if let Entry::Occupied(mut count) = entry
            && !grant.is_elected()
        {
            self.total -= 1;
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }

    /// The number of grants in `domain`, or with `None` in all domains.
    pub(crate) fn of(&self, domain: Option<&str>) -> u64 {
        let of_one = |domain| self.by_domain.get(&self.key(domain)).copied().unwrap_or(0);
        domain.map_or(self.total, of_one)
    }

    fn key(&self, domain: &str) -> u64 {
        self.by_domain.hasher().hash_one(domain)
    }
}
