//! The *keeper*, the background task behind each `Guard`. It renews the lock, and handles the end
//! of the lock's maximum hold time and the shutdown of the client.
//!
//! The clients for other languages have one keeper for all their locks. Here each lock has its own,
//! on the runtime that took the lock. Several runtimes can share a client, and a common keeper
//! would let all locks expire if its runtime stopped.
//!
//! Most locks are released within moments, so a keeper starts only after `START_PAUSE`. A lock that
//! is released sooner then costs no task and no timer. `renewal` decides when and how to renew, and
//! the results go to the lock's `Belief`, the shared view of whether the lock is still valid.

use crate::belief::Belief;
use crate::client::Client;
use crate::clock::BootInstant;
use crate::renewal::Renewer;
use crate::validity::Lost;
use crate::verbs::Report;
use parking_lot::Mutex;
use std::fmt;
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::runtime::{self, Handle};
use tokio::sync::mpsc;
use tokio::task::AbortHandle;

/// When a lock reaches its maximum hold time, the application gets this long to stop its work
/// before the client releases the lock.
const GRACE: Duration = Duration::from_secs(1);
/// How long a new keeper waits before it starts. A keeper that has not started cannot react to a
/// jump of the wall clock, so the pause is no longer than the interval of checks for such jumps.
const START_PAUSE: Duration = BootInstant::JUMP_CHECK;

/// What the task needs to keep one lock. The guard aborts the task when the lock is released.
pub(crate) struct Keeper {
    pub(crate) client: Client,
    pub(crate) resource: String,
    pub(crate) token: u64,
    pub(crate) belief: Belief,
    /// `None` for a lock on a `Lease`, which renews all its locks itself.
    pub(crate) renewer: Option<Renewer>,
    pub(crate) has_max_hold: bool,
    /// Whether the grant is the run of a job.
    pub(crate) is_job: bool,
}

/// A guard's handle on its keeper.
pub(crate) struct KeeperHandle(Mutex<Stage>);

enum Stage {
    Unstarted(Box<Keeper>),
    Running(AbortHandle),
    Stopped,
}

/// The newest `start_after_pause` task: the id of its runtime, and a channel through which other
/// new keepers of that runtime can share its pause.
pub(crate) type Starter = (runtime::Id, mpsc::UnboundedSender<Weak<KeeperHandle>>);

impl KeeperHandle {
    fn start(&self) {
        let mut stage = self.0.lock();
        *stage = match std::mem::replace(&mut *stage, Stage::Stopped) {
            Stage::Unstarted(keeper) => Stage::Running(tokio::spawn(keeper.run()).abort_handle()),
            other => other,
        };
    }

    pub(crate) fn stop(&self) {
        let stage = std::mem::replace(&mut *self.0.lock(), Stage::Stopped);
        if let Stage::Running(task) = stage {
            task.abort();
        }
    }
}

impl fmt::Debug for KeeperHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("KeeperHandle")
    }
}

/// Waits for `START_PAUSE`, and then starts the keepers whose locks are still held.
///
/// Tokio's timer stands still during a suspend, so the keepers may start late. That is safe,
/// because a guard reads the clocks itself to tell whether its lock is valid.
async fn start_after_pause(client: Client, first: Weak<KeeperHandle>) {
    let (sender, mut keepers) = mpsc::unbounded_channel();
    _ = sender.send(first);
    // Let other keepers join only now that this task is running. Until then, it can be stuck behind
    // the first lock's holder, if that holder blocks its thread, and their locks would expire too.
    *client.inner.starter.lock() = Some((Handle::current().id(), sender));
    _ = tokio::time::timeout(START_PAUSE, client.inner.shutdown.begun()).await;
    keepers.close();
    while let Some(keeper) = keepers.recv().await {
        keeper.upgrade().inspect(|keeper| keeper.start());
    }
}

impl Keeper {
    /// Starts the keeper after a pause, which it shares with the other new keepers of its runtime.
    /// It starts at once if a renewal is due soon, or if the lock has a maximum hold time.
    pub(crate) fn start_soon(self, client: &Client, runtime: &Handle) -> Arc<KeeperHandle> {
        let is_due = |renewer: &Renewer| renewer.due.remaining() <= 2 * START_PAUSE;
        let is_urgent = self.has_max_hold || self.renewer.as_ref().is_some_and(is_due);
        let handle = Arc::new(KeeperHandle(Mutex::new(Stage::Unstarted(Box::new(self)))));
        if is_urgent {
            handle.start();
            return handle;
        }
        let join = |(id, keepers): &Starter| {
            *id == runtime.id() && keepers.send(Arc::downgrade(&handle)).is_ok()
        };
        let has_joined = client.inner.starter.lock().as_ref().is_some_and(join);
        if !has_joined {
            runtime.spawn(start_after_pause(client.clone(), Arc::downgrade(&handle)));
        }
        handle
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

    /// Renews the lock until it is lost or the client begins to shut down, and returns the reason.
    async fn hold(&mut self) -> Lost {
        let belief = &self.belief;
        let renewed = async {
            if let Some(renewer) = &mut self.renewer {
                renewer.run(belief, |renewal| renewal.apply_to(belief)).await;
            } else if !self.has_max_hold {
                // The lease renews this lock, so only a shutdown needs the keeper. Waiting for the
                // loss would wake this task at each renewal, and a lease may have thousands of
                // locks.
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

    /// Goes on renewing until the shutdown's deadline. The application has been told to stop, but
    /// its work may still be running, so no other client may get the lock yet.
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
        let report = Report { is_job: self.is_job, has_failed: self.is_job };
        self.client.release_or_retry(&self.resource, self.token, report).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::validity::Validity;
    use tokio::runtime::{Builder, Runtime};

    fn runtime() -> Runtime {
        Builder::new_current_thread().enable_time().build().expect("a runtime")
    }

    /// The keeper of a lock on a lease, which sends nothing.
    fn keep(client: &Client, runtime: &Handle) -> Arc<KeeperHandle> {
        let keeper = Keeper {
            client: client.clone(),
            resource: "a".to_owned(),
            token: 34,
            belief: Belief::new(Validity::new(BootInstant::now(), Duration::from_secs(600))),
            renewer: None,
            has_max_hold: false,
            is_job: false,
        };
        keeper.start_soon(client, runtime)
    }

    fn has_started(keeper: &KeeperHandle) -> bool {
        matches!(*keeper.0.lock(), Stage::Running(_))
    }

    fn run_until_started(runtime: &Runtime, keeper: &KeeperHandle) {
        let started = async {
            while !has_started(keeper) {
                tokio::task::yield_now().await;
            }
        };
        let in_time = async { tokio::time::timeout(Duration::from_secs(30), started).await };
        runtime.block_on(in_time).expect("the keeper starts");
    }

    #[test]
    fn a_keeper_starts_on_its_own_runtime_unless_its_lock_is_released_first() {
        let client = crate::testing::Fake::new().client();
        let (still, running) = (runtime(), runtime());
        let _opens_a_pause = keep(&client, still.handle());
        still.block_on(tokio::task::yield_now());
        let [released, held] = [(); 2].map(|()| keep(&client, running.handle()));
        released.stop();
        run_until_started(&running, &held);
        assert!(!has_started(&released));

        // The pause of these keepers has ended, so the next keeper needs a new one.
        run_until_started(&running, &keep(&client, running.handle()));
    }

    #[test]
    fn a_holder_that_blocks_its_thread_holds_up_no_other_keeper() {
        let client = crate::testing::Fake::new().client();
        let runtime = Builder::new_multi_thread().worker_threads(2).enable_time().build();
        let runtime = runtime.expect("a runtime");
        let (has_lock, blocks) = std::sync::mpsc::channel();
        let (_unblocks_on_drop, blocked) = std::sync::mpsc::channel::<()>();
        let of_holder = client.clone();
        runtime.spawn(async move {
            _ = has_lock.send(keep(&of_holder, &Handle::current()));
            _ = blocked.recv();
        });
        let _first = blocks.recv().expect("the holder runs");
        run_until_started(&runtime, &keep(&client, runtime.handle()));
    }
}
