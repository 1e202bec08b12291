//! Counts the live grants of each domain, apart from those of elections.

use foldhash::HashMap;
use leasehold_core::outcome::Grant;
use std::collections::hash_map::Entry;
use std::hash::BuildHasher as _;

/// The key is a hash of the domain's name, so that a grant copies no name. A collision would only
/// add up two counts.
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

    /// The grants of one domain, or of all.
    pub(crate) fn of(&self, domain: Option<&str>) -> u64 {
        let of_one = |domain| self.by_domain.get(&self.key(domain)).copied().unwrap_or(0);
        domain.map_or(self.total, of_one)
    }

    fn key(&self, domain: &str) -> u64 {
        self.by_domain.hasher().hash_one(domain)
    }
}
