//! The task that watches the proxy's own lock, and acquires it again if it is lost.
//!
//! That lock makes this the only proxy of its upstream. The client library's [`Guard`] renews it.
//! This task keeps the [`Gate`], which admits writes, in step with the lock. It closes the gate
//! shortly before the lock could expire, which also aborts the writes in flight. So this proxy has
//! stopped writing by the time another proxy can get the lock.

use crate::gate::Gate;
use crate::handler::Handler;
use crate::takeover::Takeover;
use crate::upstream_lock::UpstreamLock;
use leasehold_client::{Guard, State};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// How long each attempt to regain a lost lock waits in the lock's queue.
const WAIT: Duration = Duration::from_secs(60);
/// The delay after a failed attempt to regain the lock.
const PAUSE: Duration = Duration::from_secs(1);
/// How often to check for a late renewal.
const RECHECK: Duration = Duration::from_millis(50);

/// Keeps the gate open while the lock is held, and regains a lost lock. On `stop`, returns the
/// guard if it has one.
pub(crate) async fn keep(
    lock: UpstreamLock,
    mut guard: Guard,
    handler: Arc<Handler>,
    mut stop: oneshot::Receiver<()>,
) -> Option<Guard> {
    loop {
        tokio::select! {
            () = hold(&guard, &handler.gate) => {}
            _ = &mut stop => return Some(guard),
        }
        let why = guard.lost().await;
        tracing::error!(%why, lock = %lock.resource, "the proxy's lock on the upstream is \
            lost: writes are refused until the proxy has acquired the lock again");
        // Writes that were admitted under the lost grant must not be sent under the next one.
        handler.gate.end_tenure();
        drop(guard);
        guard = tokio::select! {
            guard = regain(&lock) => guard,
            _ = &mut stop => return None,
        };
        // Another proxy may have served meanwhile, in which case newer tokens must wait for its
        // writes. `true` says that this process still tracks its own earlier writes, and `None`
        // that no crashed process has left a grant behind.
        Takeover::assess(&lock, guard.token(), true, None).await.apply(&handler, &lock.home).await;
        tracing::warn!(token = guard.token(), lock = %lock.resource, "the proxy's lock on the \
            upstream is held again");
    }
}

async fn regain(lock: &UpstreamLock) -> Guard {
    loop {
        match lock.acquire_anew(WAIT).await {
            Ok(guard) => return guard,
            Err(error) => {
                tracing::warn!(%error, "the proxy's lock on the upstream has not been \
                    reacquired yet: writes are still refused")
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Keeps the gate open while the lock is valid for longer than the gate's safety margin. Closes the
/// gate if renewals are late, and reopens it if one succeeds in time after all. Returns once the
/// lock is lost.
async fn hold(guard: &Guard, gate: &Gate) {
    loop {
        gate.open(guard.belief());
        guard.closing(gate.margin()).await;
        gate.close();
        if guard.state() == State::Lost {
            return;
        }
        tracing::warn!(
            "the proxy's lock on the upstream was not renewed in time: writes are aborted, and \
             refused until the proxy holds the lock safely again"
        );
        while guard.remaining() <= gate.margin() {
            tokio::select! {
                _ = guard.lost() => return,
                () = tokio::time::sleep(RECHECK) => {}
            }
        }
    }
}
