//! The ways in which a ticket (a waiter's place in a lock's queue), a grant (a hold on a lock) or a
//! lease ends.

use serde::{Deserialize, Serialize};

/// Why a ticket leaves the queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum LeftHow {
    /// The wait timed out.
    TimedOut,
    /// The waiter's connection is gone.
    Disconnected,
    /// The client cancelled the wait.
    Cancelled,
    /// The ticket's lease ended.
    LeaseEnded,
    /// The wait would deadlock.
    Deadlock,
    /// A policy evaluated the waiting request again, and denied it.
    Denied,
}

/// How a grant or lease ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum EndedHow {
    /// The holder released the grant, or ended the lease.
    Released,
    /// The lease was not renewed before its deadline.
    Expired,
    /// An operator ended the grant by a forced release.
    Forced,
    /// An operator revoked the lease.
    Revoked,
    /// The lock passed on to the next waiter, because the client did not take it up: the grant
    /// never reached the client, or the client did not renew it within its `claim_ms`, or withdrew
    /// its request.
    PassedOn,
    /// The grant or lease was ended by a restore, or by the recovery from a possible loss of data.
    Restored,
    /// The wait was cancelled before there was a grant.
    Cancelled,
}
