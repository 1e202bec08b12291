//! Outcomes and events. A refusal is an ordinary outcome: applying a command never fails.
//!
//! Where a type derives `Serialize`, the order of fields and variants is the stored format: see
//! [`crate::stored`].

use crate::command::{Acquire, Administer, EndedHow, LeftHow, Metadata, Mode, PolicyVerdict};
use crate::ids::{LeaseId, Revision, TicketId, Token};
use crate::name::{Owner, RequestId, ResourceName};
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::sync::Arc;

/// A live grant. The state, the outcome and the event share it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Grant {
    /// The fencing token.
    pub token: Token,
    /// The resource.
    pub resource: ResourceName,
    /// The holder.
    pub owner: Arc<Owner>,
    /// Its lease.
    pub lease: LeaseId,
    /// Whether the lease was opened for this grant alone.
    pub single: bool,
    /// Exclusive or shared.
    pub mode: Mode,
    /// The ticket that waited for it.
    pub ticket: Option<TicketId>,
    /// Counts the first request and each repeat.
    pub attachment: u32,
    /// The request that asked for it.
    pub request_id: Option<RequestId>,
    /// When it was asked for, by the proposer's wall clock.
    pub asked_at_ms: u64,
    /// When it was granted, by the proposer's wall clock.
    pub granted_at_ms: u64,
    /// The window in which it must be claimed, if the client asked for one.
    pub claim_ms: Option<u64>,
    /// The longest TTL that its policies allowed.
    pub ttl_cap_ms: Option<u64>,
    /// The verdicts of the policies.
    pub policies: Option<Arc<[PolicyVerdict]>>,
    /// The client's metadata.
    pub metadata: Option<Metadata>,
    /// An operator is draining it, so renewals are refused.
    pub draining: bool,
    /// The address that the request came from.
    #[serde(skip)]
    pub address: Option<IpAddr>,
    /// Its place in a semaphore.
    #[serde(skip)]
    pub permit: Option<Permit>,
}

/// A grant's place in a semaphore.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Permit {
    /// It is below `permits`, and no other holder has it.
    pub slot: u16,
    /// The number that the request named.
    pub permits: u16,
}

impl Permit {
    /// A permit of these parts.
    #[must_use]
    pub fn new(slot: u16, permits: u16) -> Self {
        Self { slot, permits }
    }
}

/// A grant that ended, for the history.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GrantRecord {
    /// The grant as it was.
    pub grant: Arc<Grant>,
    /// How it ended.
    pub how: EndedHow,
    /// The time, by the proposer's wall clock.
    pub ended_at_ms: u64,
    /// The last renewal known to the leader that ended it, by that leader's wall clock.
    pub renewed_at_ms: Option<u64>,
    /// The metadata of its lease.
    pub lease_metadata: Option<Metadata>,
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
    /// It succeeded.
    Done,
    /// The token was not a live grant of the resource.
    NotLive,
    /// The lease had ended or was unknown.
    NoLease,
    /// The present version was not the expected one.
    VersionDiffers,
    /// A bound was reached.
    Full,
    /// A cluster change is about to start.
    Begun,
    /// A cluster change was refused.
    Refused,
}

/// One step of a cycle of waits.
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

/// A bound that a command can hit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bound {
    /// Tickets for the resource.
    Queue,
    /// Tickets of the client.
    ClientTickets,
    /// Total tickets.
    Tickets,
    /// Total grants.
    Grants,
    /// Total leases.
    Leases,
    /// Grants and tickets on the lease.
    LeaseItems,
    /// Total bytes of metadata.
    Metadata,
    /// All tokens below 2^53 are issued.
    Tokens,
    /// Domains with settings of their own.
    Domains,
    /// Bytes of one value or one write of the catalog.
    CatalogWrite,
    /// Keys in the catalog.
    CatalogKeys,
    /// Total bytes in the catalog.
    CatalogBytes,
}

/// Why a command changed nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// The lock has an incompatible holder or an earlier waiter.
    Held(Blockers),
    /// A bound is reached.
    Full {
        /// The bound.
        bound: Bound,
        /// Its value.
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
        /// The minimum.
        min_ms: u64,
        /// The maximum.
        max_ms: u64,
    },
    /// The lease's TTL is longer than the policies allow for this grant.
    TtlAboveCap {
        /// The cap.
        cap_ms: u64,
    },
    /// Only a single lease can change its TTL.
    LeaseIsExplicit,
    /// A single lease takes no second grant.
    LeaseIsSingle,
    /// The lease has ended.
    LeaseEnded {
        /// How it ended, if known.
        how: Option<EndedHow>,
        /// When it ended.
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
    /// The grant is draining and cannot be renewed.
    Draining,
    /// The named grant, or the earlier request with this id, has ended.
    RequestEnded {
        /// The token that it had, if it had one.
        token: Option<Token>,
        /// How it ended.
        how: EndedHow,
        /// When it ended.
        ended_at_ms: u64,
    },
    /// The request id was used with other content.
    RequestReused,
    /// No such ticket waits.
    NotWaiting,
    /// The precondition on the version failed.
    VersionDiffers {
        /// The current version, if any.
        current: Option<Revision>,
    },
    /// The state was restored, and earlier grants may still be in use.
    GrantsPaused {
        /// The whole grant pause from the leader's takeover, or the remainder by the leader's clock.
        pause_ms: u64,
    },
    /// The command was decided in another term, or its subject changed since.
    Void,
    /// The policies must evaluate the request again. An acquire is handed back, so that no request
    /// has to keep a copy for this rare case.
    Outdated(Option<Box<Acquire>>),
}

/// The result of one command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// The caller holds the lock.
    Granted {
        /// The grant.
        grant: Arc<Grant>,
        /// The TTL of its lease, in milliseconds.
        ttl_ms: u64,
        /// The request is a repeat.
        repeat: bool,
    },
    /// The caller is queued.
    Queued {
        /// Its ticket.
        ticket: TicketId,
        /// The number of this request among those that waited on the ticket.
        attachment: u32,
        /// The ticket's lease.
        lease: LeaseId,
        /// The number of waiters.
        queue_length: usize,
    },
    /// The lease is open.
    LeaseOpened {
        /// Its TTL, in milliseconds.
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
    /// The request is withdrawn, and this was its state.
    Withdrawn(RequestState),
    /// The command succeeded.
    Done {
        /// Work remains after this step. For a lease, propose [`crate::Command::Continue`].
        more: bool,
    },
    /// The domain's settings are stored.
    DomainSet {
        /// Their version, or `None` if they were removed.
        version: Option<Revision>,
    },
    /// Nothing changed.
    Refused(Refusal),
}

/// What the table knows of a request id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum RequestState {
    /// It has a ticket.
    Waiting,
    /// It has a grant.
    Holding,
    /// Its end is remembered.
    Ended,
    /// It has not arrived, was refused, or is forgotten.
    Unknown,
}

/// One change of the state.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Event {
    /// Its number.
    pub revision: Revision,
    /// The time, by the proposer's wall clock.
    pub at_ms: u64,
    /// What changed.
    pub kind: EventKind,
}

/// A kind of change. A single lease opens and ends through the events of its item.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EventKind {
    /// An explicit lease was opened.
    LeaseOpened {
        /// Its id.
        lease: LeaseId,
        /// Its owner.
        owner: Arc<Owner>,
        /// Its TTL, in milliseconds.
        ttl_ms: u64,
    },
    /// The TTL of a lease changed.
    LeaseChanged {
        /// Its id.
        lease: LeaseId,
        /// The new TTL, in milliseconds.
        ttl_ms: u64,
    },
    /// An explicit lease ended. Its grants and tickets have their own events.
    LeaseEnded {
        /// Its id.
        lease: LeaseId,
        /// Its owner.
        owner: Arc<Owner>,
        /// How it ended.
        how: EndedHow,
    },
    /// A waiter joined a queue.
    Queued {
        /// The ticket.
        ticket: TicketId,
        /// The awaited resource.
        resource: ResourceName,
        /// The owner.
        owner: Arc<Owner>,
        /// Exclusive or shared.
        mode: Mode,
        /// Its priority.
        priority: u8,
    },
    /// A waiter left a queue without a grant.
    Left {
        /// The ticket.
        ticket: TicketId,
        /// The awaited resource.
        resource: ResourceName,
        /// The owner.
        owner: Arc<Owner>,
        /// The reason.
        how: LeftHow,
    },
    /// A lock was granted.
    Granted {
        /// The grant.
        grant: Arc<Grant>,
        /// The TTL of its lease, in milliseconds.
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
    /// A lease needs more than one step to end.
    Ending {
        /// Its id.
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
        /// The cut-off, by the proposer's wall clock.
        before_ms: u64,
    },
    /// An audited write changed the catalog.
    CatalogChanged {
        /// The name of the action in the API.
        action: Arc<str>,
        /// What it changed.
        target: Arc<str>,
    },
}

/// The result of one log entry.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Applied {
    /// One per command, in order.
    pub outcomes: Vec<Outcome>,
    /// One per change, in order.
    pub events: Vec<Event>,
    /// The tickets that were [called](crate::row::Ticket::called). Only the leader acts on that, so it
    /// is no event.
    pub called: Vec<TicketId>,
}
