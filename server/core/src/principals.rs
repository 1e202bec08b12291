//! Counts the grants, tickets (places in queues), leases and metadata of each *principal*, which is
//! the identity that a client proves with its credential.
//!
//! The counts are derived from the rest of the state, and no lock rule reads them. The leader uses
//! them to enforce the quota of each *team*: the callers whose credentials are limited to the same
//! resources.

use crate::command::Metadata;
use crate::name::{Owner, Principal};
use std::collections::BTreeMap;
use std::ops::{AddAssign, SubAssign};

/// An amount of the things that the service limits for all clients together: grants, tickets,
/// leases and metadata.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Used {
    /// The number of grants plus the number of tickets, since each ticket may become a grant. A
    /// [job](crate::job) in its at-least time counts too, unless it is pinned.
    pub grants: u64,
    /// The number of tickets.
    pub tickets: u64,
    /// The number of leases.
    pub leases: u64,
    /// Bytes of metadata.
    pub metadata_bytes: u64,
    /// The number of pinned jobs.
    pub jobs: u64,
}

impl Used {
    /// What one grant with this metadata uses, not counting its lease.
    #[must_use]
    pub fn grant(metadata: Option<&Metadata>) -> Self {
        Self { grants: 1, metadata_bytes: metadata_bytes(metadata), ..Self::default() }
    }

    pub(crate) fn ticket(metadata: Option<&Metadata>) -> Self {
        Self { tickets: 1, ..Self::grant(metadata) }
    }

    /// What one lease with this metadata uses, not counting its grants and tickets.
    #[must_use]
    pub fn lease(metadata: Option<&Metadata>) -> Self {
        Self { leases: 1, metadata_bytes: metadata_bytes(metadata), ..Self::default() }
    }

    /// Whether all amounts are zero.
    #[must_use]
    pub fn is_nothing(self) -> bool {
        self == Self::default()
    }
}

impl AddAssign for Used {
    fn add_assign(&mut self, other: Self) {
        self.grants += other.grants;
        self.tickets += other.tickets;
        self.leases += other.leases;
        self.metadata_bytes += other.metadata_bytes;
        self.jobs += other.jobs;
    }
}

impl SubAssign for Used {
    fn sub_assign(&mut self, other: Self) {
        self.grants -= other.grants;
        self.tickets -= other.tickets;
        self.leases -= other.leases;
        self.metadata_bytes -= other.metadata_bytes;
        self.jobs -= other.jobs;
    }
}

/// The usage of each principal. A principal that uses nothing has no entry. The anonymous principal
/// is not counted, because it belongs to no team and so has no quota.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Principals(BTreeMap<Principal, Used>);

impl Principals {
    pub(crate) fn of(&self, principal: &Principal) -> Used {
        self.0.get(principal).copied().unwrap_or_default()
    }

    pub(crate) fn count(&mut self, owner: &Owner, more: Used) {
        self.count_of(&owner.principal, more);
    }

    pub(crate) fn count_of(&mut self, principal: &Principal, more: Used) {
        if let Some(used) = self.0.get_mut(principal) {
            *used += more;
        } else if !principal.is_anonymous() && !more.is_nothing() {
            self.0.insert(principal.clone(), more);
        }
    }

    pub(crate) fn uncount(&mut self, owner: &Owner, less: Used) {
        self.uncount_of(&owner.principal, less);
    }

    pub(crate) fn uncount_of(&mut self, principal: &Principal, less: Used) {
        let Some(used) = self.0.get_mut(principal) else { return };
        *used -= less;
        if used.is_nothing() {
            self.0.remove(principal);
        }
    }
}

/// The total size of the metadata of all grants, tickets and leases: its bytes, and its number of
/// key-value pairs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct MetadataTotal {
    pub(crate) bytes: u64,
    pub(crate) entries: u64,
}

impl MetadataTotal {
    pub(crate) fn add(&mut self, metadata: Option<&Metadata>) {
        self.bytes += metadata_bytes(metadata);
        self.entries += metadata.map_or(0, |pairs| pairs.len() as u64);
    }

    pub(crate) fn remove(&mut self, metadata: Option<&Metadata>) {
        self.bytes -= metadata_bytes(metadata);
        self.entries -= metadata.map_or(0, |pairs| pairs.len() as u64);
    }
}

/// The size of `metadata` as it counts against `metadata_bytes_max`: the bytes of all its keys and
/// values.
pub(crate) fn metadata_bytes(metadata: Option<&Metadata>) -> u64 {
    metadata.map_or(0, |pairs| pairs.iter().map(|(k, v)| (k.len() + v.len()) as u64).sum())
}
