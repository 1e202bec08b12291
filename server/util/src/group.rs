//! How a binding tells the node which locks count together.

/// The names that a lock can be grouped by.
#[derive(Debug, Clone, Copy)]
pub struct Names<'a> {
    /// The resource.
    pub resource: &'a str,
    /// Its domain.
    pub domain: &'a str,
    /// The principal of the holder or waiter.
    pub principal: &'a str,
    /// Its client id.
    pub client: &'a str,
}

/// Sorts locks into groups. The node counts them for as long as the grouping lives.
pub trait Grouping: std::fmt::Debug + Send + Sync {
    /// The group of a lock, if it has one. Groups of different groupings have different numbers.
    fn group(&self, lock: Names<'_>) -> Option<u64>;
}
