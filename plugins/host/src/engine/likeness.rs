//! Tells requests that are more of the same from rare ones, so that a bounded list keeps the rare.
//!
//! Each `exec` has a new client id, and each order a new lock. So names are compared by their form.

use leasehold_util::name_form::hash_form;
use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};

/// Hashes of what a request can have in common with others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Likeness {
    principal: u64,
    client: u64,
    domain: u64,
    lock: u64,
    detail: u64,
}

impl Likeness {
    /// Requests are alike only if their `detail` is equal too.
    pub(super) fn new(principal: &str, client_id: &str, resource: &str, detail: u64) -> Self {
        let domain = resource.split_once('/').map_or("", |(domain, _)| domain);
        Self {
            principal: hash(principal),
            client: hash_form(client_id),
            domain: hash_form(domain),
            lock: hash_form(resource),
            detail,
        }
    }

    /// Each trait includes the principal, so that nobody can make another's requests look common.
    fn traits(self) -> impl Iterator<Item = (usize, (u64, u64))> {
        let parts = [self.principal, self.client, self.domain, self.lock, self.detail];
        parts.map(|part| (self.principal, part)).into_iter().enumerate()
    }
}

/// How often each trait occurs in a list.
pub(super) struct TraitCounts(HashMap<(usize, (u64, u64)), usize>);

impl TraitCounts {
    pub(super) fn of(all: impl Iterator<Item = Likeness>) -> Self {
        let mut counts = HashMap::new();
        for one in all.flat_map(Likeness::traits) {
            *counts.entry(one).or_default() += 1;
        }
        Self(counts)
    }

    /// It is highest for the request that the list can best do without.
    pub(super) fn commonness(&self, likeness: Likeness) -> usize {
        likeness.traits().filter_map(|one| self.0.get(&one)).sum()
    }
}

pub(super) fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
