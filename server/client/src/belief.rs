//! A shared handle on the client's view of one grant or lease.

use crate::clock::BootInstant;
use crate::timer;
use crate::validity::{Lost, State, Validity};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// The client's view of whether a grant or lease is valid. Cheap to clone. It does not keep the
/// lock and may outlive it.
#[derive(Debug, Clone)]
pub struct Belief {
    validity: Arc<Mutex<Validity>>,
    /// Wakes waiters when `validity` changes.
    changes: Arc<Notify>,
}

impl Belief {
    pub(crate) fn new(validity: Validity) -> Self {
        Self { validity: Arc::new(Mutex::new(validity)), changes: Arc::default() }
    }

    /// The current state. Reads the clock, so it does not depend on a background task.
    #[must_use]
    pub fn state(&self) -> State {
        self.look(Validity::state)
    }

    /// How long the present validity still lasts; zero once it is lost.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.look(Validity::remaining)
    }

    /// The instant at which the present validity is over.
    #[must_use]
    pub fn valid_until(&self) -> BootInstant {
        self.look(|validity, _| validity.until())
    }

    /// Resolves once it is lost, with the reason: at the latest when the validity is over.
    pub async fn lost(&self) -> Lost {
        self.when(|validity, now| match validity.lost(now) {
            Some(lost) => Ok(lost),
            None => Err(Some(validity.until())),
        })
        .await
    }

    /// Resolves once no more than `margin` of the validity is left, or it is lost: the moment to
    /// stop work that takes up to `margin` to stop.
    pub async fn closing(&self, margin: Duration) {
        self.when(|validity, now| match validity.remaining(now) {
            left if left <= margin => Ok(()),
            _ => Err(Some(validity.until().saturating_sub(margin))),
        })
        .await;
    }

    /// Resolves with the current state once it differs from `seen`. States between two calls can be
    /// missed. Never resolves after [`State::Lost`], which is final.
    pub async fn changed(&self, seen: State) -> State {
        self.when(|validity, now| match validity.state(now) {
            State::Lost if seen == State::Lost => Err(None),
            state if state == seen => Err(Some(validity.until())),
            state => Ok(state),
        })
        .await
    }

    /// Why it is lost, if it is.
    #[must_use]
    pub fn lost_now(&self) -> Option<Lost> {
        self.look(Validity::lost)
    }

    pub(crate) fn end(&self, why: Lost) {
        self.change(|validity, now| validity.end(now, why));
    }

    /// Settles first, so that a loss stays final when the wall clock jumps back again.
    fn look<T>(&self, look: impl FnOnce(&Validity, BootInstant) -> T) -> T {
        let mut validity = self.validity.lock();
        let now = BootInstant::now();
        let before = validity.until();
        validity.settle(now);
        if validity.until() != before {
            self.changes.notify_waiters();
        }
        look(&validity, now)
    }

    pub(crate) fn change(&self, change: impl FnOnce(&mut Validity, BootInstant)) {
        change(&mut self.validity.lock(), BootInstant::now());
        self.changes.notify_waiters();
    }

    /// Runs `look` after each change, and at the instant that its last `Err` named.
    async fn when<T>(
        &self,
        look: impl Fn(&Validity, BootInstant) -> Result<T, Option<BootInstant>>,
    ) -> T {
        loop {
            // Before the look, so that no change is missed.
            let changed = self.changes.notified();
            let again_at = match self.look(&look) {
                Ok(value) => return value,
                Err(Some(again_at)) => again_at,
                Err(None) => return std::future::pending().await,
            };
            tokio::select! {
                () = changed => {}
                () = timer::sleep_until(again_at) => {}
            }
        }
    }
}
