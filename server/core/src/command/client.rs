//! The commands of clients, and their parts.

use super::verdict::PolicyVerdict;
use crate::approval::Approval;
use crate::ids::{LeaseId, Token};
use crate::name::{ClientId, Owner, Principal, RequestId, ResourceName};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::sync::Arc;

/// One or many holders.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Mode {
    /// One holder, whose token fences.
    Exclusive,
    /// Many holders and no exclusive one. Its tokens do not fence: it is for reading.
    Shared,
}

/// Key-value pairs from the client. The HTTP layer bounds each request, the core bounds the total.
pub type Metadata = Arc<[(Arc<str>, Arc<str>)]>;

/// The lease that a grant will belong to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Basis {
    /// A new lease that holds only this grant and ends with it.
    Single {
        /// The new lease's id.
        lease: LeaseId,
        /// Its time to live, in milliseconds.
        ttl_ms: u64,
    },
    /// An existing lease, which can hold many grants.
    Explicit {
        /// Its id.
        lease: LeaseId,
    },
}

/// A grant that the client declares it holds, for deadlock detection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holding {
    /// The resource held.
    pub resource: ResourceName,
    /// The token of that grant.
    pub token: Token,
}

/// Asks for a lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acquire {
    /// The resource to lock.
    pub resource: ResourceName,
    /// The future holder.
    pub owner: Owner,
    /// The lease for the grant.
    pub basis: Basis,
    /// Exclusive or shared.
    pub mode: Mode,
    /// Queue if the lock is not free.
    pub wait: bool,
    /// Makes a repeat find the ticket or grant of the first request.
    pub request_id: Option<RequestId>,
    /// The grant passes on unless a renewal or release arrives within this many milliseconds.
    pub claim_ms: Option<u64>,
    /// Keep the ticket for the claim window when the wait ends without a grant.
    pub keep_place: bool,
    /// Grants that the client already holds.
    pub holding: Vec<Holding>,
    /// The client's metadata.
    pub metadata: Option<Metadata>,
    /// Higher goes first; 0 unless a policy set it.
    pub priority: u8,
    /// The longest TTL that the policies allow on this grant, in milliseconds.
    ///
    /// From command version 3 on, a single lease is shortened to it unless it is below the shortest
    /// TTL. Any other lease above it is refused. With [`Self::REPEAT_ONLY`], only a repeat
    /// succeeds.
    pub ttl_cap_ms: Option<u64>,
    /// The verdicts of the policies.
    pub policies: Option<Arc<[PolicyVerdict]>>,
    /// The address that the request came from.
    #[serde(skip)]
    pub address: Option<IpAddr>,
    /// Makes a shared lock a semaphore: the request is granted only while fewer than this many hold it.
    #[serde(skip)]
    pub permits: Option<u16>,
    /// What its policies have seen. That of a repeat is ignored.
    #[serde(skip)]
    pub approval: Approval,
}

impl Acquire {
    /// The TTL cap of a repeat that no policy has evaluated. A new request is refused under it.
    pub const REPEAT_ONLY: u64 = 0;
    /// The TTL cap of an acquire on a lease that is not live, which no policy has evaluated. Every
    /// lease exceeds it. Unlike [`Self::REPEAT_ONLY`] it lets the rule name the lease as the cause.
    pub const DEAD_LEASE: u64 = 1;
}

/// Opens a lease that can hold many grants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenLease {
    /// The new lease's id.
    pub lease: LeaseId,
    /// The lease's owner.
    pub owner: Owner,
    /// Its time to live, in milliseconds.
    pub ttl_ms: u64,
    /// The client's metadata.
    pub metadata: Option<Metadata>,
    /// The address that the request came from.
    #[serde(skip)]
    pub address: Option<IpAddr>,
}

/// A grant and the caller that acts on it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantRef {
    /// The resource held.
    pub resource: ResourceName,
    /// The token of the grant.
    pub token: Token,
    /// Must match the grant's owner.
    pub caller: Caller,
}

/// The caller that changes a grant or lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Caller {
    /// The authenticated identity.
    pub principal: Principal,
    /// The client id. It is checked only if given.
    pub client: Option<ClientId>,
}

impl Caller {
    /// Whether this caller may act for `owner`. Anybody may for an anonymous one, so that no lock is
    /// lost when its holder gets a credential. Below command version 4 every caller is anonymous.
    #[must_use]
    pub fn is(&self, owner: &Owner) -> bool {
        (self.principal == owner.principal || owner.principal.is_anonymous())
            && self.client.as_ref().is_none_or(|c| *c == owner.client)
    }
}

/// A request that its client has given up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Withdraw {
    /// The client that sent the request.
    pub owner: Owner,
    /// The id that it gave the request.
    pub request_id: RequestId,
    /// The resource that it asked for.
    pub resource: ResourceName,
}

impl Withdraw {
    /// Names the request.
    #[must_use]
    pub fn new(owner: Owner, request_id: RequestId, resource: ResourceName) -> Self {
        Self { owner, request_id, resource }
    }
}
