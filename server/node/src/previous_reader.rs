//! Tells the history which locks' previous grants it must keep for the policies.
//!
//! A policy can read a lock's *previous grant*, the one that ended last. That record comes from the
//! history, which deletes old records when it is full. So the history asks which *bindings* (a
//! policy applied to a pattern of locks) have such a policy, and tries to keep the newest record of
//! each of their locks.

use leasehold_core::Catalog;

/// A binding whose policy may read the previous grant of its locks.
#[expect(missing_debug_implementations, reason = "it holds a closure")]
#[non_exhaustive]
pub struct PreviousReader {
    pub(crate) binding: String,
    pub(crate) covers: Box<dyn Fn(&str) -> bool>,
}

impl PreviousReader {
    /// `binding` is the binding's name, and `covers` tells whether it applies to the lock with a
    /// given name.
    pub fn new(binding: String, covers: impl Fn(&str) -> bool + 'static) -> Self {
        Self { binding, covers: Box::new(covers) }
    }
}

/// Finds the bindings that read previous grants. A higher layer supplies the function, because the
/// node stores the catalog of policies as bytes that it cannot interpret.
pub type FindReaders = fn(&Catalog) -> Vec<PreviousReader>;
