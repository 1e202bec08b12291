//! Tracks whether an acquire may have reached the service.
//!
//! If a cancelled or failed acquire may have left a grant or a place in the lock's queue, the
//! client must *withdraw* it, with a further request that tells the service to end both. If no
//! attempt can have taken effect, the client skips the withdrawal.

use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use tokio::sync::watch;

/// What the attempts of one call may have left in the service. The code that sends the attempts
/// writes it, and the clean-up of an acquire reads it.
#[derive(Debug, Default)]
pub(crate) struct Sent {
    /// How many attempts may have taken effect.
    count: AtomicI32,
    /// Set if the call was sent in a batch with other calls. The channel closes when that batch has
    /// ended.
    pub(crate) batch: Mutex<Option<watch::Receiver<()>>>,
    /// Whether the acquire may have a place in its lock's queue.
    pub(crate) is_waiter: AtomicBool,
}

impl Sent {
    /// Counts an attempt with 1. With -1, takes back an attempt that turned out to have no effect.
    pub(crate) fn add(&self, attempts: i32) {
        self.count.fetch_add(attempts, Ordering::Relaxed);
    }

    pub(crate) fn is_any(&self) -> bool {
        self.count.load(Ordering::Relaxed) > 0
    }

    /// Returns a future that resolves when the call's batch has ended, or `None` if the call is in
    /// no batch that is still in flight.
    pub(crate) fn end_of_batch(&self) -> Option<impl Future<Output = ()> + use<>> {
        let mut batch = self.batch.lock().take().filter(|batch| batch.has_changed().is_ok())?;
        Some(async move { while batch.changed().await.is_ok() {} })
    }
}
