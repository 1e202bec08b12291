//! The type of the values in the catalog, which is the replicated map that stores policies,
//! bindings and credentials.

use crate::fnv::Digest;
use std::fmt;
use std::sync::Arc;

/// A value of the catalog: shared bytes, and their digest. The digest is computed once, so that
/// each digest of the state need not read the bytes again.
#[derive(Clone, PartialEq, Eq)]
pub struct Value {
    pub(crate) digest: u128,
    pub(crate) bytes: Arc<[u8]>,
}

impl Value {
    /// Wraps the bytes, and computes their digest.
    #[must_use]
    pub fn new(bytes: Arc<[u8]>) -> Self {
        Self { digest: Digest::new().bytes(&bytes).finish(), bytes }
    }

    /// The content.
    #[must_use]
    pub fn bytes(&self) -> &Arc<[u8]> {
        &self.bytes
    }
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes, digest {:032x}", self.bytes.len(), self.digest)
    }
}
