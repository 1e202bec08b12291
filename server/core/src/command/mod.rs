//! Commands of the lock table.
//!
//! A command carries every input of its effect: the proposer supplies random ids and the wall
//! clock. Limits come from the replicated state. A command that a leader decides from its memory
//! carries that term and is void in an entry of any other term.
//!
//! The order of fields and variants is the stored format: see [`crate::stored`].

mod client;
mod ending;
mod operator;
mod verdict;
mod version;

pub use client::{Acquire, Basis, Caller, GrantRef, Holding, Metadata, Mode, OpenLease, Withdraw};
pub use ending::{EndedHow, LeftHow};
pub use operator::{
    Action, Administer, CatalogAudit, ClusterChange, Expected, ForceWhen, Stage, WriteCatalog,
};
pub use verdict::{Approve, PolicyVerdict};

use crate::ids::{ClusterId, LeaseId, TicketId, Token};
use crate::limits::Limits;
use crate::name::{Owner, RequestId};
use serde::{Deserialize, Serialize};

/// The context that the commands of one log entry share.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Header {
    /// The Raft term in which the entry was proposed.
    pub term: u64,
    /// The wall clock of the proposer, for display and retention by age only.
    pub at_ms: u64,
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
        /// The version of the catalog whose bindings allow this TTL. It replaces the grant's own cap.
        #[serde(skip)]
        approved_in: Option<u64>,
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
        /// The attachment that ends. A newer one voids the command. From command version 7 on,
        /// a denial ends any attachment.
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
    /// Bootstraps the cluster, once.
    Bootstrap {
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
    RaiseCommandVersion {
        /// The new command version, which never falls.
        to: u16,
    },
    /// Ends a grant pause: by the leader's clock, every earlier grant has expired.
    EndGrantPause {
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
    /// Grants to a called ticket.
    #[serde(skip)]
    Approve(Box<Approve>),
    /// Ends the ticket or grant of a request, and refuses its later copies.
    #[serde(skip)]
    Withdraw(Box<Withdraw>),
}
