//! Commands of the lock table.
//!
//! A command carries every input of its effect: the proposer supplies random ids and the wall
//! clock. Limits come from the replicated state. A command that a leader decides from its memory
//! carries that term and is void in an entry of any other term.
//!
//! The order of fields and variants is the stored format: see [`crate::stored`].

use crate::ids::{ClusterId, LeaseId, Revision, TicketId, Token};
use crate::limits::{DomainLimits, Limits};
use crate::name::{Owner, RequestId, ResourceName};
use crate::value::Value;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// The context that the commands of one log entry share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    /// The Raft term in which the entry was proposed.
    pub term: u64,
    /// The wall clock of the proposer, for display and retention by age only.
    pub at_ms: u64,
}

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

/// One policy's verdict on a request.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct PolicyVerdict {
    /// The policy's name.
    pub name: Arc<str>,
    /// The policy's version.
    pub version: Arc<str>,
    /// `allow`, `adjust`, ... From level 4 on, lines may follow: see [`Self::annotated`].
    pub verdict: Arc<str>,
}

impl PolicyVerdict {
    /// No note has a control character.
    const SET_CAP: &str = "\t";
    const NOTES_BYTES_MAX: usize = 512;

    /// Adds the notes that fit, and whether this policy set the TTL cap. They share the stored field
    /// of the verdict, so grants and their history keep their format.
    #[must_use]
    pub fn annotated(self, notes: &[String], set_cap: bool) -> Self {
        if notes.is_empty() && !set_cap {
            return self;
        }
        let mut bytes = 0;
        let notes = notes.iter().map(String::as_str).take_while(|note| {
            bytes += note.len();
            bytes <= Self::NOTES_BYTES_MAX
        });
        let lines = [self.word()].into_iter().chain(set_cap.then_some(Self::SET_CAP)).chain(notes);
        Self { verdict: lines.collect::<Vec<_>>().join("\n").into(), ..self }
    }

    /// `allow`, `adjust`, ...
    #[must_use]
    pub fn word(&self) -> &str {
        self.verdict.lines().next().unwrap_or_default()
    }

    /// What the policy noted for operators.
    pub fn notes(&self) -> impl Iterator<Item = &str> {
        self.verdict.lines().skip(1).filter(|line| *line != Self::SET_CAP)
    }

    /// The policy that set a grant's TTL cap. If none named one, all have judged that TTL.
    #[must_use]
    pub fn of_cap(verdicts: &[Self]) -> Option<&Self> {
        let marked = verdicts.iter().find(|one| one.verdict.lines().any(|it| it == Self::SET_CAP));
        marked.or_else(|| verdicts.iter().find(|one| one.word() == "adjust")).or(verdicts.first())
    }
}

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
    /// From level 3 on, a single lease is shortened to it unless it is below the shortest TTL. Any
    /// other lease above it is refused. With [`Self::REPEAT_ONLY`], only a repeat succeeds.
    pub ttl_cap_ms: Option<u64>,
    /// The verdicts of the policies.
    pub policies: Option<Arc<[PolicyVerdict]>>,
    /// The address that the request came from.
    #[serde(skip)]
    pub address: Option<IpAddr>,
    /// Makes a shared lock a semaphore: the request is granted only while fewer than this many hold it.
    #[serde(skip)]
    pub permits: Option<u16>,
}

impl Acquire {
    /// The TTL cap of a repeat that no policy has judged. A new request is refused under it.
    pub const REPEAT_ONLY: u64 = 0;
    /// The TTL cap of an acquire on a lease that is not live, which no policy has judged. Every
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
    pub principal: crate::name::Principal,
    /// The client id. It is checked only if given.
    pub client: Option<crate::name::ClientId>,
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

/// When a forced release lets the next client in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ForceWhen {
    /// At the lease's deadline. Renewals are refused, and holders never overlap.
    Drain,
    /// At once. The holder may still act on its grant: this is the only allowed overlap.
    Now,
}

/// An operator's action, with the context for its audit record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Administer {
    /// The operator.
    pub by: crate::name::Principal,
    /// The address that the request came from.
    pub source: Arc<str>,
    /// The operator's reason.
    pub reason: Arc<str>,
    /// The action.
    pub action: Action,
}

/// An operator's action.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Ends a grant against its holder's will.
    ForceRelease {
        /// The resource.
        resource: ResourceName,
        /// The token that the operator saw. Nothing changes if it is no longer live.
        token: Token,
        /// When the next client is let in.
        when: ForceWhen,
    },
    /// Ends any owner's lease with its grants and tickets.
    RevokeLease {
        /// The lease.
        lease: LeaseId,
    },
    /// Replaces, or with `None` removes, the limits of one domain.
    SetDomain {
        /// The domain.
        domain: Arc<str>,
        /// Its limits.
        limits: Option<DomainLimits>,
        /// The precondition.
        expected: Expected,
    },
    /// Records a membership or leadership change. Raft makes the change itself.
    ChangeCluster {
        /// The change.
        change: ClusterChange,
        /// Its progress.
        stage: Stage,
    },
    /// The record of an audited [`WriteCatalog`], which makes the change itself.
    ChangeCatalog {
        /// The name of the action in the API.
        action: Arc<str>,
        /// What it changed.
        target: Arc<str>,
    },
    /// Makes going on safe after the end of the log may have been lost; see [`crate::restore`].
    Hold {
        /// Every new token is above this.
        floor: u64,
        /// The longest TTL that the lost entries may have granted, in milliseconds.
        ttl_ms: u64,
    },
    /// Ends a hold early.
    LiftHold,
    /// Records a change of the catalog that was refused.
    RefuseCatalog {
        /// The name of the action in the API.
        action: Arc<str>,
        /// What it would have changed, and why it was refused.
        target: Arc<str>,
    },
}

/// Changes the [catalog](crate::catalog).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteCatalog {
    /// The version that the writes were decided on.
    pub expected: u64,
    /// The new values. `None` removes a key.
    pub writes: BTreeMap<Arc<str>, Option<Value>>,
    /// Without it, the write has no event and no revision.
    pub audit: Option<CatalogAudit>,
}

/// What the audit and the watchers learn of a [`WriteCatalog`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogAudit {
    /// The operator.
    pub by: crate::name::Principal,
    /// The address that the request came from.
    pub source: Arc<str>,
    /// The operator's reason.
    pub reason: Arc<str>,
    /// The name of the action in the API.
    pub action: Arc<str>,
    /// What it changes.
    pub target: Arc<str>,
}

/// A membership or leadership change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClusterChange {
    /// A node becomes a learner.
    Add {
        /// The node's id.
        node: u64,
    },
    /// A learner becomes a voter.
    Promote {
        /// The node's id.
        node: u64,
    },
    /// A node leaves the membership.
    Remove {
        /// The node's id.
        node: u64,
    },
    /// Leadership moves to another node.
    Transfer {
        /// The target, if the operator named one.
        node: Option<u64>,
    },
}

/// The progress of a [`ClusterChange`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// It is about to be made.
    Begun,
    /// It was not made.
    Refused,
    /// It was made.
    Done,
}

/// A precondition on a domain's settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expected {
    /// No precondition.
    Any,
    /// The domain has no settings.
    Absent,
    /// The settings have this version.
    Version(Revision),
}

/// Why a ticket leaves the queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum LeftHow {
    /// The wait timed out.
    TimedOut,
    /// Its connection is gone.
    Disconnected,
    /// The client cancelled the wait.
    Cancelled,
    /// Its lease ended.
    LeaseEnded,
    /// The wait would deadlock.
    Deadlock,
    /// A policy no longer lets it wait.
    Denied,
}

/// How a grant or lease ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum EndedHow {
    /// The holder released it.
    Released,
    /// Its deadline passed.
    Expired,
    /// An operator ended it.
    Forced,
    /// An operator revoked the lease.
    Revoked,
    /// The client did not claim it in time.
    PassedOn,
    /// A restore or recovery ended it.
    Restored,
    /// The wait was cancelled before there was a grant.
    Cancelled,
}

/// A command in the log.
///
/// A variant of version 1 is stored under its position. Later variants are `#[serde(skip)]`, and
/// the node's codec gives them their tags.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Command {
    /// Asks for a lock.
    Acquire(Box<Acquire>),
    /// Releases a grant.
    Release(GrantRef),
    /// Opens a lease.
    OpenLease(OpenLease),
    /// Changes the TTL of a lease that was opened for one grant.
    Renew {
        /// The grant.
        grant: GrantRef,
        /// The new TTL, in milliseconds.
        ttl_ms: u64,
    },
    /// Ends a lease with its grants and tickets.
    EndLease {
        /// The lease.
        lease: LeaseId,
        /// Must match the lease's owner.
        caller: Caller,
    },
    /// Cancels a wait.
    CancelWait {
        /// The waiter.
        owner: Owner,
        /// The request that waits.
        request_id: RequestId,
    },
    /// Runs an operator's action and records it, even if it is refused.
    Administer(Box<Administer>),
    /// Ends leases whose deadlines passed on the leader's clock.
    Expire {
        /// The leases.
        leases: Vec<LeaseId>,
        /// The term of the decision.
        term: u64,
    },
    /// Ends a draining grant whose deadline passed on the leader's clock.
    EndDrained {
        /// The grant's token.
        token: Token,
        /// The term of the decision.
        term: u64,
    },
    /// Ends a grant that was never delivered or not claimed in time.
    PassOn {
        /// The grant's token.
        token: Token,
        /// The attachment that missed the grant. A newer attachment voids the command.
        attachment: u32,
        /// The term of the decision.
        term: u64,
    },
    /// Marks a ticket as disconnected. It stays queued for the claim window.
    Detach {
        /// The ticket.
        ticket: TicketId,
        /// The lost attachment. A newer one voids the command.
        attachment: u32,
        /// The term of the decision.
        term: u64,
    },
    /// Removes a ticket from its queue.
    Leave {
        /// The ticket.
        ticket: TicketId,
        /// The attachment that ends. A newer one voids the command.
        attachment: u32,
        /// The reason.
        how: LeftHow,
        /// The term of the decision.
        term: u64,
    },
    /// Continues ending a lease that is too large for one step.
    Continue {
        /// The lease.
        lease: LeaseId,
    },
    /// Forgets ended requests and leases older than the cut-off.
    Trim {
        /// The cut-off for requests and leases, by the wall clock.
        ended_before_ms: u64,
        /// History records that ended before this instant are dropped.
        history_before_ms: u64,
    },
    /// Replaces the limits.
    SetLimits(Box<Limits>),
    /// Founds the cluster, once.
    Found {
        /// The cluster's id.
        cluster: ClusterId,
        /// The limits that it starts with.
        limits: Box<Limits>,
    },
    /// Acknowledges lost grants, which removes them from their lease.
    ConfirmEnded {
        /// The lease.
        lease: LeaseId,
        /// The tokens that were reported to the client.
        tokens: Vec<Token>,
    },
    /// Allows commands up to a version that every member supports.
    RaiseLevel {
        /// The new level. The level never falls.
        to: u16,
    },
    /// Ends a hold: by the leader's clock, every earlier grant has expired.
    EndHold {
        /// The term of the decision.
        term: u64,
    },
    /// Makes every later token higher than `floor`, for storage that has seen another service.
    #[serde(skip)]
    RaiseTokenFloor {
        /// A floor at or below the newest token changes nothing.
        floor: u64,
    },
    /// The last renewal times of leases, by the leader's wall clock. Renewals bypass the log, so
    /// this carries them into the history. It applies to the rest of its entry.
    #[serde(skip)]
    NoteRenewals(Vec<(LeaseId, u64)>),
    /// Changes the catalog.
    #[serde(skip)]
    WriteCatalog(Box<WriteCatalog>),
}

impl Command {
    /// The version that every cluster begins with.
    pub const FIRST: u16 = 1;
    /// Adds client addresses, last renewals, the token floor and [`Stage::Done`].
    pub const SECOND: u16 = 2;
    /// Adds the catalog, and shortens a single lease to its cap.
    pub const THIRD: u16 = 3;
    /// Adds [`Action::Hold`], [`Action::LiftHold`], [`Action::RefuseCatalog`], [`LeftHow::Denied`] and
    /// the shares of domains.
    pub const FOURTH: u16 = 4;
    /// Adds [`Acquire::permits`].
    pub const FIFTH: u16 = 5;
    /// The highest version that this build applies.
    pub const NEWEST: u16 = Self::FIFTH;

    /// Drops display-only fields that are too new for `level`, so that a cluster keeps granting
    /// during an upgrade.
    pub fn fit_to_level(&mut self, level: u16) {
        match self {
            Self::Acquire(request) if level < Self::SECOND => request.address = None,
            Self::OpenLease(request) if level < Self::SECOND => request.address = None,
            Self::Leave { how: how @ LeftHow::Denied, .. } if level < Self::FOURTH => {
                *how = LeftHow::TimedOut;
            }
            _ => {}
        }
    }

    /// The lowest version that a node must support to apply this command.
    ///
    /// Changed fields or a changed effect make a new command. The old one keeps its effect, or two
    /// releases would disagree about one log.
    #[must_use]
    pub fn version(&self) -> u16 {
        match self {
            Self::RaiseLevel { to } => *to,
            Self::WriteCatalog(_) => Self::THIRD,
            Self::Leave { how: LeftHow::Denied, .. } => Self::FOURTH,
            Self::Administer(order) => match order.action {
                Action::Hold { .. } | Action::LiftHold | Action::RefuseCatalog { .. } => {
                    Self::FOURTH
                }
                Action::SetDomain { limits: Some(limits), .. } if limits.share.is_set() => {
                    Self::FOURTH
                }
                Action::ChangeCatalog { .. } => Self::THIRD,
                Action::ChangeCluster { stage: Stage::Done, .. } => Self::SECOND,
                Action::ChangeCluster { .. }
                | Action::ForceRelease { .. }
                | Action::RevokeLease { .. }
                | Action::SetDomain { .. } => Self::FIRST,
            },
            Self::RaiseTokenFloor { .. } | Self::NoteRenewals(_) => Self::SECOND,
            Self::Acquire(request) if request.permits.is_some() => Self::FIFTH,
            Self::Acquire(request) if request.address.is_some() => Self::SECOND,
            Self::OpenLease(request) if request.address.is_some() => Self::SECOND,
            Self::Acquire(_)
            | Self::Release(_)
            | Self::OpenLease(_)
            | Self::Renew { .. }
            | Self::EndLease { .. }
            | Self::CancelWait { .. }
            | Self::Expire { .. }
            | Self::EndDrained { .. }
            | Self::PassOn { .. }
            | Self::Detach { .. }
            | Self::Leave { .. }
            | Self::Continue { .. }
            | Self::Trim { .. }
            | Self::Found { .. }
            | Self::SetLimits(_)
            | Self::ConfirmEnded { .. }
            | Self::EndHold { .. } => Self::FIRST,
        }
    }
}
