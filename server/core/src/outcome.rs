//! Outcomes and events. A refusal is an ordinary outcome: applying a command never fails.
//!
//! A *ticket* is a waiter's place in a lock's queue. A *stamp* is a time that follows the wall
//! clock, but never goes back. The *catalog* is the replicated map that stores policies and
//! credentials.
//!
//! Where a type derives `Serialize`, the order of fields and variants is the stored format: see
//! [`crate::stored`].

use crate::command::{
    Acquire, Administer, EndedHow, LeftHow, Metadata, Mode, PolicyVerdict, WorkOutcome,
};
use crate::ids::{LeaseId, Revision, TicketId, Token};
use crate::job::Run;
use crate::name::{Owner, RequestId, ResourceName};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::sync::Arc;

/// A live grant: one holder's right to a lock. The state, the outcome and the event share one copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Grant {
    /// The fencing token.
    pub token: Token,
    /// The resource.
    pub resource: ResourceName,
    /// The holder.
    pub owner: Arc<Owner>,
    /// The lease that the grant belongs to.
    pub lease: LeaseId,
    /// Whether the lease was opened for this grant alone.
    pub single: bool,
    /// Exclusive or shared.
    pub mode: Mode,
    /// The ticket with which the request waited, or `None` if it was granted at once.
    pub ticket: Option<TicketId>,
    /// The number of the request's latest attempt: 1 for the first, and one more for each repeat.
    /// The leader takes back a grant that has not reached its client with a `PassOn` command, which
    /// has no effect if it names an earlier attempt.
    pub attachment: u32,
    /// The id of the acquire request, if the client gave one.
    pub request_id: Option<RequestId>,
    /// The stamp (time in milliseconds) at which the lock was requested.
    pub asked_at_ms: u64,
    /// The stamp (time in milliseconds) at which the lock was granted.
    pub granted_at_ms: u64,
    /// If the client has asked for it, the milliseconds within which it must renew or release the
    /// new grant. Otherwise the lock passes on to the next waiter.
    pub claim_ms: Option<u64>,
    /// The longest TTL that the policies allowed for this grant.
    pub ttl_cap_ms: Option<u64>,
    /// The verdicts of the policies.
    pub policies: Option<Arc<[PolicyVerdict]>>,
    /// The client's metadata.
    pub metadata: Option<Metadata>,
    /// Whether an operator is draining the grant: renewals are refused, so it ends at its deadline.
    pub draining: bool,
    /// The address that the request came from.
    #[serde(skip)]
    pub address: Option<IpAddr>,
    /// The grant's slot, if the lock is a semaphore.
    #[serde(skip)]
    pub permit: Option<Permit>,
}

/// A grant's place in a semaphore.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Permit {
    /// The slot's number. It is below `permits`, and no other holder of the lock has the same one.
    pub slot: u16,
    /// The most holders that the request allowed for the semaphore.
    pub permits: u16,
}

impl Permit {
    /// Creates a permit.
    #[must_use]
    pub fn new(slot: u16, permits: u16) -> Self {
        Self { slot, permits }
    }
}

/// A grant that ended, for the history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GrantRecord {
    /// The grant as it was when it ended.
    pub grant: Arc<Grant>,
    /// How the grant ended.
    pub how: EndedHow,
    /// The stamp (time in milliseconds) at which the grant ended.
    pub ended_at_ms: u64,
    /// When the grant was last renewed, as far as the leader that ended it knew, by that leader's
    /// wall clock.
    pub renewed_at_ms: Option<u64>,
    /// The metadata of the grant's lease, unless that lease was opened for this grant alone.
    pub lease_metadata: Option<Metadata>,
    /// How the work has ended, if the release has said so.
    pub outcome: Option<WorkOutcome>,
}

/// An operator's action and its result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditRecord {
    /// The action and its context.
    pub order: Administer,
    /// The result.
    pub result: AuditResult,
}

/// The result of an operator's action.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum AuditResult {
    /// The action succeeded.
    Done,
    /// The token was not a live grant of the resource.
    NotLive,
    /// The lease had ended or was unknown.
    NoLease,
    /// The present version was not the expected one.
    VersionDiffers,
    /// The action would have exceeded a limit.
    Full,
    /// A cluster change is about to start.
    Begun,
    /// A change of the cluster or of the catalog was refused, or a job could not be forgotten.
    Refused,
}

/// One wait in a deadlock cycle: who waits, and for which resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CycleStep {
    /// The waiter.
    pub owner: Arc<Owner>,
    /// The awaited resource.
    pub resource: ResourceName,
}

/// The holders and waiters that block a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Blockers {
    /// At most [`Blockers::SHOWN`] of the holders.
    pub holders: Vec<Arc<Grant>>,
    /// The number of holders.
    pub holders_total: usize,
    /// The number of waiters.
    pub queue_length: usize,
}

impl Blockers {
    /// The most holders that a refusal lists.
    pub const SHOWN: usize = 8;
}

/// Names the limit for which a command was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bound {
    /// The limit on tickets in the queue of one resource.
    Queue,
    /// The limit on the tickets of one client.
    ClientTickets,
    /// The limit on tickets in the whole service.
    Tickets,
    /// The limit on grants in the whole service. Tickets count towards it too.
    Grants,
    /// The limit on leases in the whole service.
    Leases,
    /// The limit on the grants and tickets of one lease.
    LeaseItems,
    /// The limit on bytes of client metadata in the whole service.
    Metadata,
    /// All tokens below 2^53 are issued, or reserved for waiting tickets.
    Tokens,
    /// The limit on domains with settings of their own.
    Domains,
    /// The limit on the size of one value, or of one write, of the catalog.
    CatalogWrite,
    /// The limit on keys in the catalog.
    CatalogKeys,
    /// The limit on the total size of the catalog.
    CatalogBytes,
}

/// Why a command was refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// The lock has an incompatible holder or an earlier waiter.
    Held(Blockers),
    /// The lock is free, but the request would repeat a run of its job.
    AlreadyRan {
        /// The job's lock.
        resource: ResourceName,
        /// The run that the request would repeat.
        run: Box<Run>,
    },
    /// No job has this name.
    NoJob,
    /// The command would exceed a limit.
    Full {
        /// Which limit is reached.
        bound: Bound,
        /// The value of that limit.
        max: u64,
        /// The number of waiters for the resource.
        queue_length: usize,
    },
    /// The wait would deadlock.
    WouldDeadlock {
        /// The waits in the cycle, starting with the caller's.
        cycle: Vec<CycleStep>,
    },
    /// The TTL is outside the limits.
    TtlOutOfRange {
        /// The shortest allowed TTL, in milliseconds.
        min_ms: u64,
        /// The longest allowed TTL, in milliseconds.
        max_ms: u64,
    },
    /// The lease's TTL is longer than the policies allow for this grant.
    TtlAboveCap {
        /// The longest TTL that the policies allow, in milliseconds.
        cap_ms: u64,
    },
    /// The renewal would change the TTL of an explicit lease. Only a single lease can change its
    /// TTL.
    LeaseIsExplicit,
    /// The acquire names a lease that was opened for one grant, and so cannot take a second one.
    LeaseIsSingle,
    /// The lease has ended.
    LeaseEnded {
        /// How the lease ended, if that is known.
        how: Option<EndedHow>,
        /// When the lease ended, if that is known.
        ended_at_ms: Option<u64>,
    },
    /// No such lease is known.
    LeaseUnknown,
    /// The lease has another owner.
    NotOwner,
    /// The token is not a live grant of this resource.
    NotLive,
    /// The token is a live grant, and the caller is not its owner.
    NotHolder,
    /// An operator is draining the grant, so it cannot be renewed.
    Draining,
    /// The named grant, or the earlier request with this id, has ended.
    RequestEnded {
        /// The token of the grant, or `None` if the request was never granted.
        token: Option<Token>,
        /// How the grant or request ended.
        how: EndedHow,
        /// When the grant or request ended.
        ended_at_ms: u64,
    },
    /// The request id was already used for a different request, such as one for another resource.
    RequestReused,
    /// The ticket or request is not in a queue, or no longer.
    NotWaiting,
    /// The domain's settings or the catalog do not have the version that the command expects.
    VersionDiffers {
        /// The current version, if any.
        current: Option<Revision>,
    },
    /// Grants are paused after a restore or a possible loss of log entries, because grants that the
    /// state does not know may still be in use.
    GrantsPaused {
        /// How long the pause lasts, in milliseconds. The state machine has no clock, so it gives
        /// the whole length, counted from the leader's takeover. The leader may replace that by the
        /// time that remains.
        pause_ms: u64,
    },
    /// The command no longer applies. A leader decided it in another term, or the ticket, grant or
    /// lease that it concerns has changed since.
    Void,
    /// The policies must evaluate the request again, because what they saw has changed.
    ///
    /// If the command was an acquire, it is handed back here. So the leader need not keep a copy of
    /// every request for this rare case.
    Outdated(Option<Box<Acquire>>),
}

/// The result of one command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The caller holds the lock.
    Granted {
        /// The grant.
        grant: Arc<Grant>,
        /// The TTL of the grant's lease, in milliseconds.
        ttl_ms: u64,
        /// Whether the request is a repeat, and has got the grant of an earlier attempt.
        repeat: bool,
    },
    /// The caller is queued.
    Queued {
        /// The caller's ticket.
        ticket: TicketId,
        /// The number of this attempt among those that have waited on the ticket, from 1. Commands
        /// that end the wait name it, so that they cannot end the wait of a later repeat.
        attachment: u32,
        /// The ticket's lease.
        lease: LeaseId,
        /// The number of waiters.
        queue_length: usize,
    },
    /// The lease is open.
    LeaseOpened {
        /// The lease's TTL, in milliseconds.
        ttl_ms: u64,
    },
    /// The lease's TTL is changed.
    Renewed {
        /// The lease.
        lease: LeaseId,
        /// The new TTL, in milliseconds.
        ttl_ms: u64,
    },
    /// The grant is released.
    Released,
    /// The request is withdrawn. The value tells which state it was in before.
    Withdrawn(RequestState),
    /// The command succeeded.
    Done {
        /// Whether the command had more work than fits in one step. If it ended leases, the leader
        /// must propose [`crate::Command::Continue`] for the rest.
        more: bool,
    },
    /// The domain's settings are stored.
    DomainSet {
        /// The version of the new settings, or `None` if they were removed.
        version: Option<Revision>,
    },
    /// The command was refused, for this reason.
    Refused(Refusal),
}

/// What the table knows of a request id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum RequestState {
    /// The request waits in a queue.
    Waiting,
    /// The request holds the lock.
    Holding,
    /// The request has ended, and that is still remembered.
    Ended,
    /// The request id is unknown: the request has not arrived, was refused, or has been forgotten.
    Unknown,
}

/// One change of the state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// The sequence number of this change.
    pub revision: Revision,
    /// The stamp (time in milliseconds) of the change.
    pub at_ms: u64,
    /// What changed.
    pub kind: EventKind,
}

/// What an event has changed.
///
/// A single lease has no events for its opening and its end: the events of its grant or ticket
/// imply them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EventKind {
    /// An explicit lease was opened.
    LeaseOpened {
        /// The lease's id.
        lease: LeaseId,
        /// The lease's owner.
        owner: Arc<Owner>,
        /// The lease's TTL, in milliseconds.
        ttl_ms: u64,
    },
    /// The TTL of a lease changed.
    LeaseChanged {
        /// The lease's id.
        lease: LeaseId,
        /// The new TTL, in milliseconds.
        ttl_ms: u64,
    },
    /// An explicit lease ended. Its grants and tickets have their own events.
    LeaseEnded {
        /// The lease's id.
        lease: LeaseId,
        /// The lease's owner.
        owner: Arc<Owner>,
        /// How the lease ended.
        how: EndedHow,
    },
    /// A waiter joined a queue.
    Queued {
        /// The ticket.
        ticket: TicketId,
        /// The awaited resource.
        resource: ResourceName,
        /// The waiter.
        owner: Arc<Owner>,
        /// Exclusive or shared.
        mode: Mode,
        /// The waiter's priority.
        priority: u8,
    },
    /// A waiter left a queue without a grant.
    Left {
        /// The ticket.
        ticket: TicketId,
        /// The awaited resource.
        resource: ResourceName,
        /// The waiter.
        owner: Arc<Owner>,
        /// Why the waiter left.
        how: LeftHow,
    },
    /// A lock was granted.
    Granted {
        /// The grant.
        grant: Arc<Grant>,
        /// The TTL of the grant's lease, in milliseconds.
        ttl_ms: u64,
    },
    /// A grant ended.
    Ended(Arc<GrantRecord>),
    /// An operator started draining a grant.
    Draining {
        /// The grant.
        grant: Arc<Grant>,
    },
    /// An operator's action was recorded. It follows the events that the action caused.
    Audited(Arc<AuditRecord>),
    /// A lease has begun to end, but its grants and tickets could not all be removed in this step.
    /// The leader continues with `Continue` commands.
    Ending {
        /// The lease's id.
        lease: LeaseId,
    },
    /// The limits changed.
    LimitsChanged,
    /// The limits of a domain changed.
    DomainChanged {
        /// The domain.
        domain: Arc<str>,
    },
    /// History records that ended before this instant are dropped.
    HistoryTrimmed {
        /// Records that ended before this time, in milliseconds, are dropped.
        before_ms: u64,
    },
    /// An audited write changed the catalog.
    CatalogChanged {
        /// The name of the action in the API.
        action: Arc<str>,
        /// What the write changed.
        target: Arc<str>,
    },
}

/// The result of one log entry.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Applied {
    /// The outcome of each command, in the order of the commands.
    pub outcomes: Vec<Outcome>,
    /// One event for each change of the state, in order.
    pub events: Vec<Event>,
    /// The tickets that this entry has [called](crate::row::Ticket::called), and whose policies the
    /// leader must now evaluate again. Only the leader needs to know, so a call is not an event.
    pub called: Vec<TicketId>,
}
