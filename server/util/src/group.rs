//! The interface through which the node counts grants and waiters in groups, for policies that
//! enforce a quota such as "at most 10 locks for each client".
//!
//! A *binding*, which applies a policy to a pattern of resources, can have locks counted by client,
//! principal, domain or pattern. The policy host, which is the crate that runs policies, implements
//! [`Grouping`] for each binding, and the node keeps the counts. The trait is here because neither
//! of those two crates depends on the other.

/// The names by which a grant or a waiter can be grouped.
#[derive(Debug, Clone, Copy)]
pub struct Names<'a> {
    /// The name of the lock.
    pub resource: &'a str,
    /// The lock's domain, which is the part of its name before the first slash.
    pub domain: &'a str,
    /// The authenticated identity of the holder or waiter.
    pub principal: &'a str,
    /// The client id of the holder or waiter.
    pub client: &'a str,
}

/// Assigns grants and waiters to groups. The node keeps a count for each group for as long as the
/// grouping exists.
pub trait Grouping: std::fmt::Debug + Send + Sync {
    /// The number of the group that a grant or waiter belongs to, or `None` if it is not counted.
    /// Groups of different groupings have different numbers.
    fn group(&self, lock: Names<'_>) -> Option<u64>;
}
