//! A limit on how many things of one kind, such as connections, uploads or lists, a node serves at
//! a time. It is a semaphore that also knows the error with which to refuse a request.

use bytes::Bytes;
use leasehold_convert::{ApiError, problem};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// How many requests of one kind are served at once.
#[derive(Debug)]
pub(crate) struct ConcurrencyLimit {
    /// The `reason` of a refusal.
    reason: &'static str,
    /// The name of the limited things, in the plural, for the text of a refusal.
    what: &'static str,
    pub(crate) max: usize,
    free: Arc<Semaphore>,
}

/// One permit of a [`ConcurrencyLimit`]. Dropping it frees the permit.
#[derive(Debug)]
pub(crate) struct InFlight {
    _permit: OwnedSemaphorePermit,
}

impl ConcurrencyLimit {
    pub(crate) fn new(reason: &'static str, what: &'static str, max: usize) -> Self {
        Self { reason, what, max, free: Arc::new(Semaphore::new(max.min(Semaphore::MAX_PERMITS))) }
    }

    pub(crate) fn try_take(&self) -> Option<InFlight> {
        Some(InFlight { _permit: Arc::clone(&self.free).try_acquire_owned().ok()? })
    }

    pub(crate) fn take(&self) -> Result<InFlight, ApiError> {
        self.try_take().ok_or_else(|| problem::busy(self.reason, self.what, self.max).into())
    }

    pub(crate) async fn wait(&self) -> InFlight {
        let permit = Arc::clone(&self.free).acquire_owned().await;
        InFlight { _permit: permit.expect("the semaphore is never closed") }
    }
}

impl InFlight {
    /// Ties the permit to the bytes of an upload, so that it is freed only with their last clone.
    /// The compilation of a policy goes on after its client has hung up, and keeps those bytes in
    /// memory.
    pub(crate) fn hold(self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(Held { bytes, _in_flight: self })
    }
}

struct Held {
    bytes: Bytes,
    _in_flight: InFlight,
}

impl AsRef<[u8]> for Held {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
