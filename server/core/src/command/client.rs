//! The commands that clients send, such as an acquire, and the types of their fields.
//!
//! A *grant* is a hold on a lock, and a *ticket* is a place in its queue. *Policies* are the
//! operator's rules, which the leader evaluates before it proposes an acquire. The *command
//! version* is the format of the log, which rises only once all members support a newer one.

use super::job::RunRequest;
use super::verdict::PolicyVerdict;
use crate::approval::Approval;
use crate::ids::{LeaseId, Token};
use crate::name::{ClientId, Owner, Principal, RequestId, ResourceName};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::sync::Arc;

/// Whether a request wants the lock for itself, or shares it with other holders.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Mode {
    /// The only holder. Its token can be used for fencing.
    Exclusive,
    /// One of many holders, none of which is exclusive. This mode is meant for reading, because its
    /// tokens cannot be used for fencing.
    Shared,
}

/// Key-value pairs that a client attaches to a grant or lease. The HTTP layer limits their size in
/// each request, and the core limits the total.
pub type Metadata = Arc<[(Arc<str>, Arc<str>)]>;

/// The lease that a grant will belong to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Basis {
    /// A new lease that holds only this grant and ends with it.
    Single {
        /// The new lease's id.
        lease: LeaseId,
        /// The new lease's TTL, in milliseconds.
        ttl_ms: u64,
    },
    /// An existing lease, which can hold many grants.
    Explicit {
        /// The existing lease's id.
        lease: LeaseId,
    },
}

/// A grant that the client says it holds while it asks for another lock, for deadlock detection.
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
    /// Whether to join the queue if the lock is not free, instead of being refused.
    pub wait: bool,
    /// The client's id for this request. A repeat with the same id finds the ticket or grant of the
    /// first attempt, instead of making a second one.
    pub request_id: Option<RequestId>,
    /// If set, the holder must renew or release within this many milliseconds of the grant.
    /// Otherwise the lock passes on to the next waiter.
    pub claim_ms: Option<u64>,
    /// Whether the ticket stays in the queue for a short time (the *claim window*) when the wait
    /// times out, so that a repeat of the request keeps its place.
    pub keep_place: bool,
    /// The grants that the client says it already holds, for deadlock detection.
    pub holding: Vec<Holding>,
    /// The client's metadata.
    pub metadata: Option<Metadata>,
    /// The priority in the queue; a higher one is served first. It is 0 unless a policy has set it.
    pub priority: u8,
    /// The longest TTL that the policies allow on this grant, in milliseconds.
    ///
    /// From command version 3 on, a new lease (`Basis::Single`) with a longer TTL is shortened to
    /// the cap, unless the cap is below the shortest allowed TTL. In all other cases, a request
    /// whose lease has a longer TTL is refused. With the cap [`Self::REPEAT_ONLY`], only a repeat
    /// succeeds.
    pub ttl_cap_ms: Option<u64>,
    /// The verdicts of the policies.
    pub policies: Option<Arc<[PolicyVerdict]>>,
    /// The address that the request came from.
    #[serde(skip)]
    pub address: Option<IpAddr>,
    /// Makes a shared lock a semaphore: the request is granted only while the lock has fewer than
    /// this many holders.
    #[serde(skip)]
    pub permits: Option<u16>,
    /// What the request's policies saw, so that nothing is granted on an outdated verdict. The
    /// approval of a repeat is ignored.
    #[serde(skip)]
    pub approval: Approval,
    /// Makes the grant a run of a job.
    #[serde(skip)]
    pub job: Option<Box<RunRequest>>,
}

impl Acquire {
    /// A special TTL cap that lets only a repeat of a known request succeed.
    ///
    /// The leader sets it when it skips the policies because it knows the request id. If the id is
    /// forgotten before the command is applied, the acquire counts as new. This cap then refuses
    /// it, so it gets no grant that the policies have not evaluated.
    pub const REPEAT_ONLY: u64 = 0;
    /// A special TTL cap for an acquire whose lease is not live, and which the leader therefore
    /// proposes without evaluating the policies.
    ///
    /// Every lease's TTL exceeds this cap, so nothing can be granted. With [`Self::REPEAT_ONLY`],
    /// the leader would refuse the request for its cap before it looks at the lease. With this cap,
    /// the refusal names the lease as the cause.
    pub const DEAD_LEASE: u64 = 1;
}

/// Opens a lease that can hold many grants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenLease {
    /// The new lease's id.
    pub lease: LeaseId,
    /// The lease's owner.
    pub owner: Owner,
    /// The lease's TTL, in milliseconds.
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
    /// The caller's client id. If it is given, it must match the owner's.
    pub client: Option<ClientId>,
}

impl Caller {
    /// Whether this caller may act for `owner`: the principals match, and so do the client ids if
    /// the caller has given one.
    ///
    /// Any principal may act for an anonymous owner. Otherwise a holder that starts to use a
    /// credential could no longer renew or release its locks. Below command version 4, every caller
    /// is anonymous.
    #[must_use]
    pub fn is(&self, owner: &Owner) -> bool {
        (self.principal == owner.principal || owner.principal.is_anonymous())
            && self.client.as_ref().is_none_or(|c| *c == owner.client)
    }
}

/// Withdraws an acquire that its client has given up.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Withdraw {
    /// The client that sent the request.
    pub owner: Owner,
    /// The request id of the acquire.
    pub request_id: RequestId,
    /// The resource that the acquire asked for.
    pub resource: ResourceName,
}

impl Withdraw {
    /// Creates the command that withdraws this request of `owner`.
    #[must_use]
    pub fn new(owner: Owner, request_id: RequestId, resource: ResourceName) -> Self {
        Self { owner, request_id, resource }
    }
}
