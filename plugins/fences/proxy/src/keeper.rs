//! The task that keeps the proxy's own lock.

use crate::gate::Gate;
use crate::handler::Handler;
use crate::takeover::Takeover;
use crate::upstream_lock::UpstreamLock;
use leasehold_client::{Guard, State};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// How long each attempt to regain a lost lock queues.
const WAIT: Duration = Duration::from_secs(60);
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
        handler.gate.end_tenure();
        drop(guard);
        guard = tokio::select! {
            guard = regain(&lock) => guard,
            _ = &mut stop => return None,
        };
        // This process still tracks the writes of its last tenure.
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

/// Returns once the lock is lost. Closes the gate when the validity falls to the margin, and
/// reopens it after a late renewal.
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
