//! The state behind `Client::close`, which tells all holders to stop and waits for their releases.
//!
//! A shutdown has two moments. When it has *begun*, acquires fail, and each held lock is reported
//! to the application as lost. The locks are still renewed, because the application's work may
//! still be running. When it is *over*, at its deadline, renewals and retries stop too.

use crate::error::Error;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout_at};

#[derive(Debug, Default)]
pub(crate) struct Shutdown {
    /// `None` until the shutdown begins.
    deadline: watch::Sender<Option<Instant>>,
    /// Has one receiver for each [`Pending`].
    pending: watch::Sender<()>,
    /// Whether a release has failed for good during the shutdown.
    has_failed: AtomicBool,
}

/// A shutdown waits until all values of this type are dropped. Each open acquire, held lock and
/// running release has one.
#[derive(Debug, Clone)]
pub(crate) struct Pending {
    _counted: watch::Receiver<()>,
}

impl Shutdown {
    /// Begins the shutdown, and waits for it. Returns whether everything was freed by the deadline.
    pub(crate) async fn run(&self, deadline: Instant) -> bool {
        self.deadline.send_replace(Some(deadline));
        let has_ended = timeout_at(deadline, self.pending.closed()).await.is_ok();
        has_ended && !self.has_failed.load(Ordering::SeqCst)
    }

    pub(crate) fn pending(&self) -> Pending {
        Pending { _counted: self.pending.subscribe() }
    }

    /// Resolves once the shutdown has begun, with its deadline.
    pub(crate) async fn begun(&self) -> Instant {
        let mut changes = self.deadline.subscribe();
        let deadline = changes.wait_for(Option::is_some).await.ok().and_then(|it| *it);
        deadline.expect("the sender is in `self`")
    }

    /// Resolves once the shutdown's deadline has passed.
    pub(crate) async fn over(&self) {
        // A second call of `Client::close` may move the deadline, so check it again after sleeping.
        while self.begun().await > Instant::now() {
            sleep_until(self.begun().await).await;
        }
    }

    /// Logs that the client has given up on a release, and makes a running shutdown report failure.
    /// A grant that had already ended is no failure.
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
