//! Divides the history's reserve into shares, and chooses the records that each share keeps. The
//! *reserve* keeps some records of ended grants that the history's limits on count and size would
//! delete, so that a busy domain does not push out all records of a quiet one.
//!
//! Each domain with settings of its own has a share for its newest records. A *binding* applies a
//! policy to a pattern of locks. Each binding whose policy reads a lock's previous grant (a
//! *reader*) has a share for the newest record of each lock that it covers.

use crate::previous_reader::PreviousReader;
use leasehold_core::{Catalog, LockTable, ResourceName};
use std::collections::HashSet;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;

/// The most records in one domain's share of the reserve. A busy domain replaces its whole share at
/// every trim, so a share must be small compared with a partition, or trims would be slow.
const DOMAIN_RECORDS_MAX: usize = 10_000;

/// The part of the replicated state that decides who has a share of the history's reserve: the
/// domains, and the catalog with the bindings.
#[derive(Clone, Default)]
pub(crate) struct Claims {
    /// The domains with settings of their own, sorted.
    pub(super) domains: Arc<[Arc<str>]>,
    pub(super) catalog: Catalog,
}

impl Claims {
    pub(crate) fn of(table: &LockTable) -> Self {
        let domains = table.domains(None, usize::MAX).items;
        Self {
            domains: domains.into_iter().map(|(name, _)| name).collect(),
            catalog: table.catalog().clone(),
        }
    }
}

/// A record that may be kept in the reserve, with its `cost`: the bytes that it would count against
/// the reserve's size.
#[derive(Clone, Copy)]
pub(super) struct Candidate {
    pub(super) token: u64,
    pub(super) cost: u64,
}

/// Collects, for each domain and each binding, the records that its share could keep, newest first.
pub(super) struct Shares<'a> {
    domains: &'a [Arc<str>],
    readers: &'a [PreviousReader],
    of_domains: Vec<Vec<Candidate>>,
    of_readers: Vec<Vec<Candidate>>,
    /// Hashes of the locks whose newest record a binding's share already has as a candidate. The
    /// hash has a random key, so a client cannot choose a name that collides with another lock and
    /// displaces its record.
    seen_locks: HashSet<u64>,
    hasher: RandomState,
}

pub(super) struct Allotment {
    /// The tokens of the records that the reserve keeps.
    pub(super) kept: HashSet<u64>,
    /// For each binding, in the order of `readers`, the tokens of its candidates that did not fit.
    pub(super) turned_away: Vec<Vec<u64>>,
}

impl<'a> Shares<'a> {
    pub(super) fn new(domains: &'a [Arc<str>], readers: &'a [PreviousReader]) -> Self {
        Self {
            domains,
            readers,
            of_domains: vec![Vec::new(); domains.len()],
            of_readers: vec![Vec::new(); readers.len()],
            seen_locks: HashSet::new(),
            hasher: RandomState::new(),
        }
    }

    /// Adds a record as a candidate to its domain's share. If it is the first one offered for its
    /// lock, also adds it to the share of each binding that covers the lock.
    ///
    /// The caller must offer the records newest first.
    pub(super) fn offer(&mut self, resource: &ResourceName, candidate: Candidate) {
        let domain = self.domains.binary_search_by(|name| (**name).cmp(resource.domain()));
        if let Ok(at) = domain
            && self.of_domains[at].len() < DOMAIN_RECORDS_MAX
        {
            self.of_domains[at].push(candidate);
        }
        let lock = self.hasher.hash_one(resource.as_str());
        if self.seen_locks.contains(&lock) {
            return;
        }
        for (reader, share) in self.readers.iter().zip(&mut self.of_readers) {
            if (reader.covers)(resource.as_str()) {
                share.push(candidate);
                self.seen_locks.insert(lock);
            }
        }
    }

    /// Divides `room` bytes equally among the shares, and chooses the records that fit. What a
    /// small share does not need is divided among the larger ones.
    ///
    /// Source: max-min fairness.
    pub(super) fn allot(self, mut room: u64) -> Allotment {
        let mut shares: Vec<_> = self.of_domains.iter().chain(&self.of_readers).collect();
        shares.sort_by_cached_key(|share| share.iter().map(|it| it.cost).sum::<u64>());
        let mut kept = HashSet::new();
        for (served, share) in shares.iter().enumerate() {
            let mut own_room = room / (shares.len() - served) as u64;
            for candidate in *share {
                if kept.contains(&candidate.token) {
                    continue;
                }
                // Stop at the first record that does not fit, even if an older one would. That
                // older record could otherwise pass for the newest of its lock.
                if candidate.cost > own_room {
                    break;
                }
                own_room -= candidate.cost;
                room -= candidate.cost;
                kept.insert(candidate.token);
            }
        }
        let without_room = |share: &Vec<Candidate>| {
            share.iter().map(|it| it.token).filter(|token| !kept.contains(token)).collect()
        };
        let turned_away = self.of_readers.iter().map(without_room).collect();
        Allotment { kept, turned_away }
    }
}
