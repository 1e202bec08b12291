//! [`Belief`], the client's view of whether one grant or lease is still valid.
//!
//! A belief is a shared `Validity`. The task that renews the lock updates it, and the application
//! queries or awaits it. Each query reads the clocks itself. So after a pause of the process, the
//! application sees the loss even if no background task has run yet.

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

    /// How long the validity lasts without a further renewal. Zero once the lock is lost.
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.look(Validity::remaining)
    }

    /// The instant at which the validity ends, unless a renewal extends it.
    #[must_use]
    pub fn valid_until(&self) -> BootInstant {
        self.look(|validity, _| validity.until())
    }

    /// Resolves with the reason once the lock is lost, at the latest when the validity ends.
    pub async fn lost(&self) -> Lost {
        self.when(|validity, now| match validity.lost(now) {
            Some(lost) => Ok(lost),
            None => Err(Some(validity.until())),
        })
        .await
    }

    /// Resolves once at most `margin` of the validity is left, or the lock is lost. Work that needs
    /// `margin` to stop must begin to stop then.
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

    /// Why the lock is lost, or `None` if it is still valid.
    #[must_use]
    pub fn lost_now(&self) -> Option<Lost> {
        self.look(Validity::lost)
    }

    pub(crate) fn end(&self, why: Lost) {
        self.change(|validity, now| validity.end(now, why));
    }

    /// Reads the validity at the present instant. It first stores any expiry or jump of the wall
    /// clock, so that a lock that was reported lost stays lost if the wall clock jumps back.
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

    /// Calls `look` until it returns `Ok`. `Err(Some(instant))` means to call it again at that
    /// instant or after the next change, whichever comes first. `Err(None)` means to wait for ever.
    async fn when<T>(
        &self,
        look: impl Fn(&Validity, BootInstant) -> Result<T, Option<BootInstant>>,
    ) -> T {
        loop {
            // Subscribe before reading, or a change between the two would be missed.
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
