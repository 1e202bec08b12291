//! Measures how similar requests are, so that a list of limited size can evict the common requests
//! and keep the rare ones.
//!
//! Exact names would make almost every request look unique: each `leasehold exec` has a new client
//! id, and each order may have its own lock. So client ids, domains and lock names are compared by
//! their *form*, which ignores words that look generated: `web/4711` and `web/4712` have the same
//! form.
//!
//! A request's [`Likeness`] consists of five hashes, its *traits*: of its principal (the
//! authenticated identity), its client id, its domain (the lock's name up to the first slash), its
//! lock, and one further detail. A request is as common as the sum of how often each of its traits
//! occurs in the list.

use leasehold_util::name_form::hash_form;
use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};

/// The traits of a request. Requests with an equal `Likeness` count as similar.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Likeness {
    principal: u64,
    client: u64,
    domain: u64,
    lock: u64,
    detail: u64,
}

impl Likeness {
    /// `detail` is a hash of whatever else distinguishes requests in the caller's list, such as the
    /// code of a denial.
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

    /// The five traits, each with its position as a tag. Each includes the principal, so that
    /// nobody can get another principal's requests evicted by sending similar ones.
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

    /// How often this request's traits occur in the list, in total. The request with the highest
    /// result is the best one to evict.
    pub(super) fn commonness(&self, likeness: Likeness) -> usize {
        likeness.traits().filter_map(|one| self.0.get(&one)).sum()
    }
}

pub(super) fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
