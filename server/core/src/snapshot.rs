//! Takes a snapshot of the state, and turns it into a stream of rows for storage, or into a
//! *digest*: a hash by which nodes check that their states are equal.

use crate::approval::Outdating;
use crate::catalog::Catalog;
use crate::ids::LeaseId;
use crate::machine::LockTable;
use crate::row::{Head, LeaseRow, LiveRequest, Row};
use crate::state::{Lease, Request, State};

/// The version of [`Frozen::digest`]. Raise it whenever the digest's input changes: digests of
/// different versions are not comparable.
pub const DIGEST_VERSION: u16 = 1;

/// A copy-on-write snapshot of the state.
#[derive(Debug, Clone)]
pub struct Frozen(State);

impl LockTable {
    /// Takes a snapshot of the state, which later changes do not affect. This is cheap: the large
    /// maps are copy-on-write, so only their lists of chunks are copied.
    #[must_use]
    pub fn freeze(&self) -> Frozen {
        Frozen(self.state.clone())
    }
}

impl Frozen {
    /// The state as rows, in a fixed order, so equal states give equal rows.
    pub fn rows(&self) -> impl Iterator<Item = Row> + '_ {
        let state = &self.0;
        let head = [Row::Head(state.head), Row::Limits(Box::new((*state.limits).clone()))];
        let domains = state
            .domains
            .iter()
            .map(|(domain, settings)| Row::Domain { domain: domain.clone(), settings: *settings });
        let leases = state.leases.iter().map(|(id, lease)| Row::Lease(lease.row(*id)));
        let grants = state.grants.iter().map(|(_, grant)| Row::Grant(grant.clone()));
        let tickets = state.tickets.iter().map(|(_, ticket)| Row::Ticket(ticket.clone()));
        let live = state.requests.iter().filter_map(|(key, request)| match *request {
            Request::Live { fingerprint, got } => Some(Row::Live(LiveRequest {
                owner: key.owner.clone(),
                id: key.id.clone(),
                fingerprint,
                got,
            })),
            Request::Ended(_) => None,
        });
        let ended = state.ended.iter().map(|(_, row)| Row::Ended((**row).clone()));
        let has_outdating = *state.outdating != Outdating::default();
        let outdating = has_outdating.then(|| Row::Outdating(state.outdating.clone()));
        head.into_iter()
            .chain(domains)
            .chain(leases)
            .chain(grants)
            .chain(tickets)
            .chain(live)
            .chain(ended)
            .chain(state.catalog.rows())
            .chain(outdating)
            .chain(state.jobs.iter().cloned().map(Row::Job))
    }

    /// A 128-bit digest of the rows, by which nodes compare their states. It detects faults, but is
    /// not cryptographic.
    #[must_use]
    pub fn digest(&self) -> u128 {
        digest_of(self.rows())
    }

    /// The version of the format of log entries that the cluster uses in this snapshot. The log up
    /// to here has no newer command.
    #[must_use]
    pub fn command_version(&self) -> u16 {
        self.0.head.command_version
    }

    /// The catalog in this snapshot: the stored policies, bindings and credentials.
    #[must_use]
    pub fn catalog(&self) -> &Catalog {
        &self.0.catalog
    }

    /// The counters of this snapshot, such as its last token.
    #[must_use]
    pub fn head(&self) -> Head {
        self.0.head
    }

    /// The sequence number of the newest change in this snapshot.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.0.head.revision
    }
}

/// The digest of the state that has these rows.
#[must_use]
pub fn digest_of(rows: impl Iterator<Item = Row>) -> u128 {
    let mut digest = crate::fnv::Digest::new();
    rows.for_each(|row| digest.row(&row));
    digest.finish()
}

impl Lease {
    fn row(&self, id: LeaseId) -> LeaseRow {
        let extra = self.extra.as_deref();
        LeaseRow {
            id,
            owner: self.owner.clone(),
            ttl_ms: self.ttl_ms,
            longest_ttl_ms: self.longest_ttl_ms,
            single: self.single(),
            opened_at_ms: self.opened_at_ms,
            metadata: self.metadata(),
            address: extra.and_then(|extra| extra.address),
            ending: extra.and_then(|extra| extra.ending),
            lost: extra.map(|extra| extra.lost.clone()).unwrap_or_default(),
        }
    }
}
