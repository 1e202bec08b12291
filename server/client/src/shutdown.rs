//! The orderly end of a client: it tells the holders to stop, and waits for their releases.

use crate::error::Error;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout_at};

#[derive(Debug, Default)]
pub(crate) struct Shutdown {
    /// Set once it has begun.
    deadline: watch::Sender<Option<Instant>>,
    /// Has one receiver for each [`Pending`].
    pending: watch::Sender<()>,
    has_failed: AtomicBool,
}

/// A request, a held lock or a release that a shutdown waits for.
#[derive(Debug, Clone)]
pub(crate) struct Pending {
    _counted: watch::Receiver<()>,
}

impl Shutdown {
    /// Returns whether everything was freed by the deadline.
    pub(crate) async fn run(&self, deadline: Instant) -> bool {
        self.deadline.send_replace(Some(deadline));
        let has_ended = timeout_at(deadline, self.pending.closed()).await.is_ok();
        has_ended && !self.has_failed.load(Ordering::SeqCst)
    }

    pub(crate) fn pending(&self) -> Pending {
        Pending { _counted: self.pending.subscribe() }
    }

    /// Resolves with the deadline.
    pub(crate) async fn begun(&self) -> Instant {
        let mut changes = self.deadline.subscribe();
        let deadline = changes.wait_for(Option::is_some).await.ok().and_then(|it| *it);
        deadline.expect("the sender is in `self`")
    }

    /// Resolves when nothing is to be renewed any more.
    pub(crate) async fn over(&self) {
        // A second call may move the deadline.
        while self.begun().await > Instant::now() {
            sleep_until(self.begun().await).await;
        }
    }

    /// Notes a release that left its lock to the TTL.
    pub(crate) fn release_failed(&self, resource: &str, error: &Error) {
        if matches!(error, Error::Ended(_)) {
            return;
        }
        tracing::warn!(
            resource,
            %error,
            "releasing a lock failed, so the lock may stay held until its TTL expires"
        );
        if self.deadline.borrow().is_some() {
            self.has_failed.store(true, Ordering::SeqCst);
        }
    }
}
