//! Commands of the lock table.
//!
//! A command carries every input of its effect, so that all nodes apply it alike: the proposer
//! supplies random ids and the wall clock, and limits come from the replicated state.
//!
//! A leader decides some commands from its own memory, such as the expiry of a lease. Such a
//! command carries that leader's term, and has no effect in an entry of any other term. In the
//! meantime another leader may have renewed the lease, which the first cannot know.
//!
//! A *grant* is a hold on a lock, and a *ticket* is a place in its queue. A ticket is *attached*
//! while a request waits on it, and *detached* otherwise. A *repeat* is a retry of an acquire with
//! the same request id, which takes over the ticket or grant of the first attempt.
//!
//! The order of fields and variants is the stored format: see [`crate::stored`].

mod binding_change;
mod client;
mod ending;
mod job;
mod operator;
mod verdict;
mod version;

pub use binding_change::BindingChange;
pub use client::{Acquire, Basis, Caller, GrantRef, Holding, Metadata, Mode, OpenLease, Withdraw};
pub use ending::{EndedHow, LeftHow};
pub use job::{Report, RunRequest, WorkOutcome};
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
    /// The proposer's wall clock, in milliseconds. It dates records, and can refuse a try for the
    /// lock of a [job](crate::job). It never grants or ends a lock.
    pub at_ms: u64,
}

/// A command in the log.
///
/// The variants of command version 1, the log's first format, are stored under their position in
/// this enum, so never reorder them. Later variants are `#[serde(skip)]`, and the node's codec
/// gives them their tags.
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
        /// Set if the policies have allowed this TTL, to the version of the catalog (the store of
        /// policies) that they ran under. The cap on the TTL that the grant got at its acquire then
        /// no longer applies.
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
        /// The request id of the waiting acquire.
        request_id: RequestId,
    },
    /// Runs an operator's action and records it, even if it is refused.
    Administer(Box<Administer>),
    /// Ends leases whose deadlines passed on the leader's clock.
    Expire {
        /// The leases.
        leases: Vec<LeaseId>,
        /// The Raft term in which the leader decided this. In any other term, the command has no
        /// effect.
        term: u64,
    },
    /// Ends a grant that an operator has drained (barred from renewals), once its deadline has
    /// passed on the leader's clock.
    EndDrained {
        /// The grant's token.
        token: Token,
        /// The Raft term in which the leader decided this. In any other term, the command has no
        /// effect.
        term: u64,
    },
    /// Ends a grant that never reached its client or was not renewed within its `claim_ms`, so that
    /// the lock passes on to the next waiter.
    PassOn {
        /// The grant's token.
        token: Token,
        /// The number of the request's attempt that missed the grant. If a repeat has received the
        /// grant since, the command has no effect.
        attachment: u32,
        /// The Raft term in which the leader decided this. In any other term, the command has no
        /// effect.
        term: u64,
    },
    /// Marks a ticket as detached, because no request waits on it any more. The ticket gets no
    /// grant, but keeps its place for a short time (the *claim window*), so that its client can
    /// reconnect.
    Detach {
        /// The ticket.
        ticket: TicketId,
        /// The number of the request's attempt that has stopped waiting. If a repeat has attached
        /// to the ticket since, the command has no effect.
        attachment: u32,
        /// The Raft term in which the leader decided this. In any other term, the command has no
        /// effect.
        term: u64,
    },
    /// Removes a ticket from its queue.
    Leave {
        /// The ticket.
        ticket: TicketId,
        /// The number of the request's attempt that has stopped waiting. If a repeat has attached
        /// to the ticket since, the command has no effect. From command version 7 on, a denial by a
        /// policy is the exception: it removes the ticket whichever attempt is attached.
        attachment: u32,
        /// Why the ticket leaves.
        how: LeftHow,
        /// The Raft term in which the leader decided this. In any other term, the command has no
        /// effect.
        term: u64,
    },
    /// Removes the next grants and tickets of a lease that has too many to end in one step.
    Continue {
        /// The lease.
        lease: LeaseId,
    },
    /// Forgets old ended requests and leases, and drops old records from the history.
    Trim {
        /// Requests and leases that ended before this time are forgotten.
        ended_before_ms: u64,
        /// History records that ended before this instant are dropped. 0 leaves the history as it
        /// is.
        history_before_ms: u64,
    },
    /// Replaces the limits.
    SetLimits(Box<Limits>),
    /// Gives a new cluster its id and its limits. Only the first such command has an effect.
    Bootstrap {
        /// The cluster's id.
        cluster: ClusterId,
        /// The limits that the cluster starts with.
        limits: Box<Limits>,
    },
    /// A lease lists the grants that were taken from it, so that renewals can report them to the
    /// client. This removes those that have been reported.
    ConfirmEnded {
        /// The lease.
        lease: LeaseId,
        /// The tokens that were reported to the client.
        tokens: Vec<Token>,
    },
    /// Raises the cluster's command version, once every member supports the new one.
    RaiseCommandVersion {
        /// The new command version. A value below the current version does not lower it.
        to: u16,
    },
    /// Ends a grant pause (a period without grants after a restore or a possible loss of log
    /// entries), once every grant from before the pause has expired by the leader's clock.
    EndGrantPause {
        /// The Raft term in which the leader decided this. In any other term, the command has no
        /// effect.
        term: u64,
    },
    /// Makes every later token higher than `floor`. Without that, fenced storage that has already
    /// seen higher tokens, for example of another lock service, would refuse ours.
    #[serde(skip)]
    RaiseTokenFloor {
        /// A floor at or below the newest token changes nothing.
        floor: u64,
    },
    /// Tells when each of these leases was last renewed, by the leader's wall clock.
    ///
    /// Renewals bypass the log, so the state machine does not know these times. It puts them into
    /// the history records of the grants that later commands of the same log entry end.
    #[serde(skip)]
    NoteRenewals(Vec<(LeaseId, u64)>),
    /// Changes the catalog.
    #[serde(skip)]
    WriteCatalog(Box<WriteCatalog>),
    /// Grants the lock to a ticket whose turn has come, after its policies have evaluated it again
    /// and allowed it.
    #[serde(skip)]
    Approve(Box<Approve>),
    /// Ends the ticket or grant of a request that its client has given up. Copies of the request
    /// that arrive later are refused.
    #[serde(skip)]
    Withdraw(Box<Withdraw>),
    /// Releases a grant, and records what its holder says about the work.
    #[serde(skip)]
    Finish(GrantRef, Report),
    /// Notes which [jobs](crate::job) are past their at-least time, and forgets those of them that
    /// are not to be kept.
    #[serde(skip)]
    SweepJobs {
        /// How many such jobs are kept. It depends on the leader's memory.
        quiet_max: u64,
    },
}
