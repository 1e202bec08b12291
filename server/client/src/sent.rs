//! What the attempts of one call may have left in the service.

use parking_lot::Mutex;
use std::sync::atomic::{AtomicBool, AtomicI32, Ordering};
use tokio::sync::watch;

/// What the attempts of one call may have left in the service.
#[derive(Debug, Default)]
pub(crate) struct Sent {
    /// The attempts that may have taken effect.
    count: AtomicI32,
    /// It closes when the batch that has carried the call has ended.
    pub(crate) batch: Mutex<Option<watch::Receiver<()>>>,
    /// Whether the acquire may have a place in its lock's queue.
    pub(crate) is_waiter: AtomicBool,
}

impl Sent {
    pub(crate) fn add(&self, attempts: i32) {
        self.count.fetch_add(attempts, Ordering::Relaxed);
    }

    pub(crate) fn is_any(&self) -> bool {
        self.count.load(Ordering::Relaxed) > 0
    }

    /// Resolves when the call's batch has ended. `None` if it is in no open batch.
    pub(crate) fn end_of_batch(&self) -> Option<impl Future<Output = ()> + use<>> {
        let mut batch = self.batch.lock().take().filter(|batch| batch.has_changed().is_ok())?;
        Some(async move { while batch.changed().await.is_ok() {} })
    }
}
