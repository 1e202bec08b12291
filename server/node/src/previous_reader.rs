//! How the policies tell the history whose previous grants it must keep.

use leasehold_core::Catalog;

/// A binding whose policy may read the previous grant of its locks.
#[expect(missing_debug_implementations, reason = "it holds a closure")]
#[non_exhaustive]
pub struct PreviousReader {
    pub(crate) binding: String,
    pub(crate) covers: Box<dyn Fn(&str) -> bool>,
}

impl PreviousReader {
    /// Takes the binding's name, and whether it covers the lock of a name.
    pub fn new(binding: String, covers: impl Fn(&str) -> bool + 'static) -> Self {
        Self { binding, covers: Box::new(covers) }
    }
}

/// Finds such bindings in the catalog, whose bytes mean nothing to the node.
pub type FindReaders = fn(&Catalog) -> Vec<PreviousReader>;
