//! The task behind a guard. It renews the lock, and acts when the holder is told to stop.
//!
//! The other clients have one keeper for all their locks. Here each lock has its own, on the runtime
//! that took the lock. Several runtimes can share a client, and a common keeper would let all locks
//! expire if its runtime stopped. `renewal` has the rule, and `validity` the state that it changes.

use crate::belief::Belief;
use crate::client::Client;
use crate::clock::BootInstant;
use crate::renewal::Renewer;
use crate::validity::Lost;
use std::time::Duration;

/// How long work has to stop after its longest hold, before the lock passes on.
const GRACE: Duration = Duration::from_secs(1);

/// The guard aborts it when the lock is released.
pub(crate) struct Keeper {
    pub(crate) client: Client,
    pub(crate) resource: String,
    pub(crate) token: u64,
    pub(crate) belief: Belief,
    /// `None` for a grant that its lease renews.
    pub(crate) renewer: Option<Renewer>,
    pub(crate) has_max_hold: bool,
    /// The lock is released no earlier.
    pub(crate) kept_until: Option<BootInstant>,
}

impl Keeper {
    /// Most locks are released within moments, and then need none of the keeper's state and timers. So
    /// it begins with a pause on the runtime's timer, unless something is due soon. That timer stands
    /// still in a suspend, but the guard reads the clocks itself.
    pub(crate) async fn run_soon(self: Box<Self>) {
        let pause = BootInstant::JUMP_CHECK;
        let has_time = |renewer: &Renewer| renewer.due.remaining() > 2 * pause;
        if !self.has_max_hold && self.renewer.as_ref().is_none_or(has_time) {
            _ = tokio::time::timeout(pause, self.client.inner.shutdown.begun()).await;
        }
        Box::pin(self.run()).await;
    }

    async fn run(mut self) {
        let lost = self.hold().await;
        if lost != Lost::Released {
            tracing::warn!(resource = self.resource, token = self.token, %lost, "a lock is lost");
        }
        match lost {
            Lost::Closed => self.renew_during_shutdown().await,
            Lost::MaxHold => self.release_after_grace().await,
            _ => {}
        }
    }

    async fn hold(&mut self) -> Lost {
        let belief = &self.belief;
        let renewed = async {
            if let Some(renewer) = &mut self.renewer {
                renewer.run(belief, |renewal| renewal.apply_to(belief)).await;
            } else if !self.has_max_hold {
                // Waiting for the loss would wake this task at each renewal, and a lease
                // may have thousands of locks.
                std::future::pending::<()>().await;
            }
            belief.lost().await
        };
        tokio::select! {
            _ = renewed => {}
            _ = self.client.inner.shutdown.begun() => belief.end(Lost::Closed),
        }
        belief.lost().await
    }

    /// The work is still running, so nobody else may get the lock.
    async fn renew_during_shutdown(self) {
        let Some(mut renewer) = self.renewer else { return };
        let renewed = async {
            renewer.due.reached().await;
            while !renewer.renew().await.is_final() {
                renewer.due.reached().await;
            }
        };
        tokio::select! {
            () = renewed => {}
            () = self.client.inner.shutdown.over() => {}
        }
    }

    async fn release_after_grace(self) {
        tokio::time::sleep(GRACE).await;
        if let Some(end) = self.kept_until {
            end.reached().await;
        }
        self.client.release_unseen(&self.resource, self.token).await;
    }
}
