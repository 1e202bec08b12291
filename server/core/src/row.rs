//! The state as a stream of rows, for snapshots and digests.
//!
//! The order is canonical: [`Row::Head`], limits, domains, leases, grants, tickets, live requests,
//! ended ones and the catalog, each by key, and then [`Row::Outdating`]. Equal states give equal
//! streams, whatever their history.
//!
//! The order of fields and variants is the stored format: see [`crate::stored`].

use crate::approval::{Approval, Outdating};
use crate::calendar::Calendar;
use crate::command::{Command, EndedHow, Metadata, Mode, PolicyVerdict};
use crate::ids::{ClusterId, LeaseId, TicketId, Token};
use crate::limits::{DomainSettings, Limits};
use crate::name::{Owner, RequestId, ResourceName};
use crate::outcome::Grant;
use crate::value::Value;
use serde::{Deserialize, Serialize};
use std::net::IpAddr;
use std::sync::Arc;

/// One piece of the state.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Row {
    /// The counters. Always first.
    Head(Head),
    /// The limits.
    Limits(Box<Limits>),
    /// The limits of one domain.
    Domain {
        /// The domain.
        domain: Arc<str>,
        /// Its limits and their version.
        settings: DomainSettings,
    },
    /// A lease.
    Lease(LeaseRow),
    /// A live grant.
    Grant(Arc<Grant>),
    /// A waiter's place in a queue.
    Ticket(Arc<Ticket>),
    /// The request behind a live ticket or grant.
    Live(LiveRequest),
    /// A request or lease that ended and is still remembered.
    Ended(EndedRow),
    /// Precedes the entries of a catalog that has been written.
    Catalog {
        /// Its version.
        version: u64,
    },
    /// An entry of the catalog.
    CatalogEntry {
        /// Its key.
        key: Arc<str>,
        /// Its value.
        value: Value,
    },
    /// What outdates approvals, if there is anything.
    Outdating(Arc<Outdating>),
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

/// The counters.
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
    /// The newest stamp, in milliseconds.
    pub at_ms: u64,
    /// The highest version of commands that the log may hold. See [`Command::version`].
    pub command_version: u16,
    /// After a restore or a lost end of the log: how long a leader blocks grants after its
    /// takeover.
    pub pause_ms: u64,
    /// Whether a request with permits was ever granted or queued. The history may then hold slots,
    /// so a backup needs [`Command::FIFTH`].
    #[serde(skip)]
    pub has_used_permits: bool,
    /// The dates of the stamps. It is plain before [`Command::SEVENTH`].
    #[serde(skip)]
    pub calendar: Calendar,
}

impl Head {
    /// The date of the newest stamp.
    #[must_use]
    pub fn date_ms(&self) -> u64 {
        self.calendar.date_of(self.at_ms)
    }

    /// Moves the newest stamp to this reading of the wall clock.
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
    /// Its id.
    pub id: LeaseId,
    /// Its owner.
    pub owner: Arc<Owner>,
    /// Its TTL, in milliseconds.
    pub ttl_ms: u64,
    /// The longest TTL that it ever had. A new leader allows it this much from its takeover.
    pub longest_ttl_ms: u64,
    /// Opened for one grant, and ends with it.
    pub single: bool,
    /// When it was opened, by the proposer's wall clock.
    pub opened_at_ms: u64,
    /// The client's metadata.
    pub metadata: Option<Metadata>,
    /// Set while the lease is partly ended.
    pub ending: Option<EndedHow>,
    /// Lost grants that the client has not confirmed.
    pub lost: Vec<LostGrant>,
    /// The address that opened it. A lease for one grant has none: the grant has it.
    #[serde(skip)]
    pub address: Option<IpAddr>,
}

/// A grant that was forced or passed on while its lease lives on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostGrant {
    /// The resource.
    pub resource: ResourceName,
    /// The token of the grant.
    pub token: Token,
    /// How it ended.
    pub how: EndedHow,
    /// The time, by the proposer's wall clock.
    pub ended_at_ms: u64,
}

/// A waiter's place in a queue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ticket {
    /// Its number, which is its order of arrival.
    pub id: TicketId,
    /// The awaited resource.
    pub resource: ResourceName,
    /// The waiter.
    pub owner: Arc<Owner>,
    /// Its lease.
    pub lease: LeaseId,
    /// Exclusive or shared.
    pub mode: Mode,
    /// Higher goes first.
    pub priority: u8,
    /// How often a later arrival went first since its priority last rose.
    pub overtaken: u32,
    /// Whether a live request waits for it; only then is it granted.
    pub attached: bool,
    /// Counts the requests that have waited for it.
    pub attachment: u32,
    /// The id by which a repeat finds it.
    pub request_id: Option<RequestId>,
    /// When it was asked for, by the proposer's wall clock.
    pub asked_at_ms: u64,
    /// The claim window asked for, in milliseconds.
    pub claim_ms: Option<u64>,
    /// Keep the ticket when the wait ends without a grant.
    pub keep_place: bool,
    /// Leases that its owner holds other grants on.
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
    /// It is granted only while fewer than this many hold the lock.
    #[serde(skip)]
    pub permits: Option<u16>,
    /// What its policies saw when it arrived. A call notes the newest token here.
    #[serde(skip)]
    pub approval: Approval,
    /// Its turn has come, and the lock is reserved for it while its policies evaluate it again.
    #[serde(skip)]
    pub called: bool,
}

impl Ticket {
    /// Whether it is a standby of a leader election, for which an endless wait is normal.
    #[must_use]
    pub fn is_standby(&self) -> bool {
        marks_election(self.metadata.as_ref())
    }
}

impl Grant {
    /// The length of its resource name and its request id, which its memory depends on.
    pub(crate) fn name_bytes(&self) -> u64 {
        let id_bytes = self.request_id.as_ref().map_or(0, |id| id.as_str().len());
        (self.resource.as_str().len() + id_bytes) as u64
    }

    /// Whether its holder won a leader election, and so may keep it for good.
    #[must_use]
    pub fn is_elected(&self) -> bool {
        marks_election(self.metadata.as_ref())
    }
}

impl crate::command::Acquire {
    /// Whether it stands for a leader election.
    #[must_use]
    pub fn is_candidacy(&self) -> bool {
        marks_election(self.metadata.as_ref())
    }
}

/// The metadata key whose value `true` marks an election.
pub const ELECTION: &str = "leasehold.election";

/// Clients mark an election in the metadata, because a node of any release accepts that.
fn marks_election(metadata: Option<&Metadata>) -> bool {
    let mut pairs = metadata.into_iter().flat_map(|pairs| pairs.iter());
    pairs.any(|(key, value)| &**key == ELECTION && &**value == "true")
}

/// The request behind a live ticket or grant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LiveRequest {
    /// The request's owner.
    pub owner: Arc<Owner>,
    /// The id that the client gave it.
    pub id: RequestId,
    /// Detects different content under the same id.
    pub fingerprint: u64,
    /// Its ticket or grant.
    pub got: Got,
}

/// The ticket or grant of a live request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Got {
    /// It is queued.
    Ticket(TicketId),
    /// It holds the lock.
    Grant(Token),
}

/// A request or lease that ended and is still remembered.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndedRow {
    /// Its position in the eviction order.
    pub seq: u64,
    /// How it ended.
    pub how: EndedHow,
    /// The time, by the proposer's wall clock.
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
        /// The id that the client gave it.
        id: RequestId,
        /// Detects different content under the same id.
        fingerprint: u64,
        /// The token it had, if it had one.
        token: Option<Token>,
    },
    /// An explicit lease.
    Lease {
        /// Its id.
        id: LeaseId,
    },
}
