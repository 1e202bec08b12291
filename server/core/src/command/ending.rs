//! The ways in which a ticket, a grant or a lease ends.

use serde::{Deserialize, Serialize};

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
    /// The client did not claim it in time, or withdrew its request.
    PassedOn,
    /// A restore or recovery ended it.
    Restored,
    /// The wait was cancelled before there was a grant.
    Cancelled,
}
