//! The state as a stream of rows, for snapshots and for *digests*, the hashes by which nodes
//! compare their states.
//!
//! A *ticket* is a waiter's place in a queue. The *catalog* is the replicated map that stores
//! policies, credentials, and the *bindings* that apply policies to locks.
//!
//! The order is canonical: [`Row::Head`], limits, domains, leases, grants, tickets, live requests,
//! ended ones and the catalog, each by key, then [`Row::Outdating`], and the jobs by name. Equal states give equal
//! streams, whatever their history.
//!
//! The order of fields and variants is the stored format: see [`crate::stored`].

use crate::approval::{Approval, Outdating};
use crate::calendar::Calendar;
use crate::command::{Command, EndedHow, Metadata, Mode, PolicyVerdict};
use crate::ids::{ClusterId, LeaseId, TicketId, Token};
use crate::job::Job;
use crate::limits::{DomainSettings, Limits};
use crate::name::{Owner, RequestId, ResourceName};
use crate::outcome::Grant;
use crate::value::Value;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::sync::Arc;

/// One row of a snapshot of the state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Row {
    /// The counters of the state, such as the last token. This is always the first row.
    Head(Head),
    /// The limits of the service. This is always the second row.
    Limits(Box<Limits>),
    /// The limits of one domain.
    Domain {
        /// The domain.
        domain: Arc<str>,
        /// The domain's limits and their version.
        settings: DomainSettings,
    },
    /// A lease.
    Lease(LeaseRow),
    /// A live grant.
    Grant(Arc<Grant>),
    /// A waiter's place in a queue.
    Ticket(Arc<Ticket>),
    /// A request id, with the ticket or grant that the request has now.
    Live(LiveRequest),
    /// A request or lease that ended and is still remembered.
    Ended(EndedRow),
    /// The catalog's version, which precedes its entries. A catalog that was never written has no
    /// such row.
    Catalog {
        /// The number of writes to the catalog so far.
        version: u64,
    },
    /// An entry of the catalog.
    CatalogEntry {
        /// The entry's key.
        key: Arc<str>,
        /// The entry's value.
        value: Value,
    },
    /// The recent changes of bindings and the recent grants that can make a verdict of the policies
    /// outdated before its request gets the lock. The row is left out if there are none.
    Outdating(Arc<Outdating>),
    /// A job with its runs.
    Job(Arc<Job>),
}

impl Row {
    /// The address of the client, where the row has one.
    #[must_use]
    pub fn address(&self) -> Option<IpAddr> {
        match self {
            Self::Lease(lease) => lease.address,
            Self::Grant(grant) => grant.address,
            Self::Ticket(ticket) => ticket.address,
            _ => None,
        }
    }
}

/// The values that the state has only once: the cluster's id, its counters and its time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// The cluster's id, or `None` before the bootstrap.
    pub cluster: Option<ClusterId>,
    /// The number of the newest change.
    pub revision: u64,
    /// The newest token issued.
    pub last_token: u64,
    /// The newest ticket issued.
    pub last_ticket: u64,
    /// The newest [`EndedRow::seq`].
    pub last_ended: u64,
    /// The stamp of the newest log entry, in milliseconds. Stamps follow the proposers' wall
    /// clocks, but never go back.
    pub at_ms: u64,
    /// The highest version of commands that the log may hold. See [`Command::version`].
    pub command_version: u16,
    /// For how many milliseconds no new grants are made, so that leases whose records were lost can
    /// run out. It is 0 if grants are not paused.
    ///
    /// A restore or a possible loss of log entries sets it. A leader counts it from when it became
    /// the leader.
    pub pause_ms: u64,
    /// Whether a request for a semaphore was ever granted or queued. If so, the history may contain
    /// slots, and a backup can be read only by a release that knows command version 5
    /// ([`Command::FIFTH`]).
    #[serde(skip)]
    pub has_used_permits: bool,
    /// Translates stamps to times on the wall clock, after that clock was set back. It stays empty
    /// before [`Command::SEVENTH`].
    #[serde(skip)]
    pub calendar: Calendar,
}

impl Head {
    /// The time on the wall clock that corresponds to the newest stamp.
    #[must_use]
    pub fn date_ms(&self) -> u64 {
        self.calendar.date_of(self.at_ms)
    }

    /// Advances the state's time for a log entry that was written when the wall clock showed
    /// `now_ms`. The stamp never goes back. From command version 7 on, a clock that has gone back
    /// is recorded in the calendar.
    pub(crate) fn advance(&mut self, now_ms: u64) {
        if self.command_version >= Command::SEVENTH {
            self.calendar = self.calendar.at(self.at_ms, now_ms);
        }
        self.at_ms = self.at_ms.max(self.calendar.stamp_of(now_ms));
    }
}

impl Default for Head {
    fn default() -> Self {
        Self {
            cluster: None,
            revision: 0,
            last_token: 0,
            last_ticket: 0,
            last_ended: 0,
            at_ms: 0,
            command_version: Command::FIRST,
            pause_ms: 0,
            has_used_permits: false,
            calendar: Calendar::default(),
        }
    }
}

/// A lease. Its grants and tickets are separate rows that refer to it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseRow {
    /// The lease's id.
    pub id: LeaseId,
    /// The lease's owner.
    pub owner: Arc<Owner>,
    /// The lease's current TTL, in milliseconds.
    pub ttl_ms: u64,
    /// The longest TTL that the lease has ever had. A new leader waits this long from its takeover
    /// before it expires the lease, because the client may still rely on that TTL.
    pub longest_ttl_ms: u64,
    /// Whether this is a single lease: one that was opened for one grant, and ends with it.
    pub single: bool,
    /// The stamp (time in milliseconds) at which the lease was opened.
    pub opened_at_ms: u64,
    /// The client's metadata.
    pub metadata: Option<Metadata>,
    /// Why the lease is ending, if it is being ended in several steps. `None` for a live lease.
    pub ending: Option<EndedHow>,
    /// The grants that were taken from this lease, and that renewals still have to report to the
    /// client.
    pub lost: Vec<LostGrant>,
    /// The address of the client that opened the lease. For a single lease this is `None`, because
    /// its grant or ticket stores the address.
    #[serde(skip)]
    pub address: Option<IpAddr>,
}

/// A grant that was ended by a forced release or passed on, while its lease lives on. Renewals of
/// the lease report it, so that the client learns of the loss.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostGrant {
    /// The resource.
    pub resource: ResourceName,
    /// The token of the grant.
    pub token: Token,
    /// How the grant ended.
    pub how: EndedHow,
    /// The stamp (time in milliseconds) at which the grant ended.
    pub ended_at_ms: u64,
}

/// A waiter's place in a queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ticket {
    /// The ticket's id. Ids rise in order of arrival.
    pub id: TicketId,
    /// The awaited resource.
    pub resource: ResourceName,
    /// The waiter.
    pub owner: Arc<Owner>,
    /// The lease that the ticket belongs to, as its grant will.
    pub lease: LeaseId,
    /// Exclusive or shared.
    pub mode: Mode,
    /// The ticket's priority in the queue; a higher one is served first.
    pub priority: u8,
    /// How often a later request got the lock before this ticket, since the ticket's priority last
    /// rose. At `overtaken_max`, the priority rises by one.
    pub overtaken: u32,
    /// Whether a request is connected and waiting on this ticket. A detached ticket gets no grant,
    /// because its client may be gone.
    pub attached: bool,
    /// The number of the latest attempt that has waited on this ticket: 1 for the first, and one
    /// more for each repeat. A command that names an earlier attempt has no effect.
    pub attachment: u32,
    /// The request id, by which a repeat of the request finds this ticket.
    pub request_id: Option<RequestId>,
    /// The stamp (time in milliseconds) at which the lock was requested.
    pub asked_at_ms: u64,
    /// If the client has asked for it, the milliseconds within which it must renew or release once
    /// it gets the lock. Otherwise the lock passes on to the next waiter.
    pub claim_ms: Option<u64>,
    /// Whether the ticket stays in the queue for the claim window when the wait times out, so that
    /// a repeat of the request keeps its place.
    pub keep_place: bool,
    /// The leases of the grants that the request declared to hold. Deadlock detection treats them
    /// as blocked while this ticket waits.
    pub behalf: Option<Arc<[LeaseId]>>,
    /// The client's metadata.
    pub metadata: Option<Metadata>,
    /// The longest TTL that the policies allow.
    pub ttl_cap_ms: Option<u64>,
    /// The verdicts of the policies.
    pub policies: Option<Arc<[PolicyVerdict]>>,
    /// The address that the request came from.
    #[serde(skip)]
    pub address: Option<IpAddr>,
    /// For a semaphore: the ticket is granted only while the lock has fewer than this many holders.
    #[serde(skip)]
    pub permits: Option<u16>,
    /// What the policies saw when the request arrived. When the ticket is called, `covers` is
    /// overwritten with the newest token, which tells whether a verdict is newer than the call.
    #[serde(skip)]
    pub approval: Approval,
    /// Whether the ticket is *called*: its turn has come, and the lock is reserved for it while the
    /// leader evaluates its policies again.
    #[serde(skip)]
    pub called: bool,
}

impl Ticket {
    /// Whether the waiter is a standby in a leader election. For a standby, an endless wait is
    /// normal.
    #[must_use]
    pub fn is_standby(&self) -> bool {
        marks_election(self.metadata.as_ref())
    }
}

impl Grant {
    /// The bytes of the grant's resource name and request id. The memory that a grant takes depends
    /// on them.
    pub(crate) fn name_bytes(&self) -> u64 {
        let id_bytes = self.request_id.as_ref().map_or(0, |id| id.as_str().len());
        (self.resource.as_str().len() + id_bytes) as u64
    }

    /// Whether the grant's holder has won a leader election, and so is expected to keep the lock
    /// indefinitely.
    #[must_use]
    pub fn is_elected(&self) -> bool {
        marks_election(self.metadata.as_ref())
    }
}

impl crate::command::Acquire {
    /// Whether this acquire is that of a candidate in a leader election.
    #[must_use]
    pub fn is_candidacy(&self) -> bool {
        marks_election(self.metadata.as_ref())
    }
}

/// The metadata key with which a client marks an acquire as part of a leader election. Its value
/// must be `true`.
pub const ELECTION: &str = "leasehold.election";

/// Whether `metadata` marks a request as part of a leader election. Clients use metadata for this,
/// and not a field of its own, because nodes of every release accept metadata.
fn marks_election(metadata: Option<&Metadata>) -> bool {
    let mut pairs = metadata.into_iter().flat_map(|pairs| pairs.iter());
    pairs.any(|(key, value)| &**key == ELECTION && &**value == "true")
}

/// A request id, with the ticket or grant that the request has now. A repeat finds them through it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LiveRequest {
    /// The request's owner.
    pub owner: Arc<Owner>,
    /// The id that the client gave the request.
    pub id: RequestId,
    /// A hash of what the request asked for, to detect a different request that reuses the id.
    pub fingerprint: u64,
    /// The ticket or grant that the request has now.
    pub got: Got,
}

/// The ticket or grant of a live request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Got {
    /// The request waits in a queue with this ticket.
    Ticket(TicketId),
    /// The request holds the lock with this token.
    Grant(Token),
}

/// A request or lease that ended and is still remembered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndedRow {
    /// The sequence number of this end. When too many ends are remembered, the lowest number is
    /// forgotten first.
    pub seq: u64,
    /// How the request or lease ended.
    pub how: EndedHow,
    /// The stamp (time in milliseconds) at which the request or lease ended.
    pub ended_at_ms: u64,
    /// The request or lease.
    pub what: EndedWhat,
}

/// An ended request or lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum EndedWhat {
    /// A request.
    Request {
        /// The request's owner.
        owner: Arc<Owner>,
        /// The id that the client gave the request.
        id: RequestId,
        /// A hash of what the request asked for, to detect a different request that reuses the id.
        fingerprint: u64,
        /// The token of the request's grant, or `None` if it was never granted.
        token: Option<Token>,
    },
    /// An explicit lease.
    Lease {
        /// The lease's id.
        id: LeaseId,
    },
}
