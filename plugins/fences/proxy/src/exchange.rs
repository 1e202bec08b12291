//! Tracks one request to the upstream, and decides when a fenced write is over.
//!
//! A *fenced write* is one that the *fence*, the proxy's record of the highest tokens, has
//! admitted. A request with a newer token must wait until all writes with older tokens are over.
//! The fence counts a write as in flight for as long as its [`Pass`] exists, and the exchange owns
//! that pass.
//!
//! A write is over when its whole body was sent and its whole response was read, or if it was never
//! sent. If it ends in any other way, the upstream may still be executing it. The pass is then kept
//! for the *settle time* (`--upstream-settle`) after the connection has ended.
//!
//! The request body, the response body and the upstream connection share the exchange, and the
//! decision is made when the last of them drops it.

use crate::gate::{Gate, Tenure};
use crate::metrics::Metrics;
use crate::problem::Problem;
use leasehold_client::fence::Pass;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep, sleep_until};

/// Why the proxy aborted an exchange.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cut {
    /// The client disconnected mid-body.
    ClientGone,
    /// The client stalled mid-body.
    ClientSilent,
    /// The write exceeded `write_max`.
    TooLong,
    /// The proxy has lost its own lock on the upstream, or is about to, so the [`Gate`] has closed.
    NotReady,
}

/// A write that the fence has admitted.
#[derive(Debug)]
pub(crate) struct Write {
    pub(crate) pass: Pass,
    /// How long the write counts as in flight after it has ended without a complete response.
    pub(crate) settle: Duration,
    /// The grant of the proxy's own lock under which the write was admitted. The write must not go
    /// on under a later grant.
    pub(crate) tenure: Tenure,
    pub(crate) gate: Arc<Gate>,
    /// Counts the write against the limit on writes in flight until it is over, even if its client
    /// has disconnected.
    pub(crate) permit: OwnedSemaphorePermit,
    /// The deadline from `write_max`.
    pub(crate) ends: Instant,
}

/// The progress of one request to the upstream.
#[derive(Debug)]
pub(crate) struct Exchange {
    /// `None` for a read, or for a write on a path that needs no token. So are `ends` and
    /// `admission`.
    write: Mutex<Option<Write>>,
    /// A copy of the write's deadline, which can be read without the mutex.
    ends: Option<Instant>,
    /// A copy of the write's tenure and gate, which can be read without the mutex.
    admission: Option<(Tenure, Arc<Gate>)>,
    /// Whether the upstream may have received any byte of the request.
    began: AtomicBool,
    body_done: AtomicBool,
    answer_done: AtomicBool,
    awaited: Mutex<Awaited>,
    cut: OnceLock<Cut>,
    metrics: Arc<Metrics>,
    /// Lets destructors spawn tasks.
    runtime: Handle,
}

/// The side that the exchange is waiting for. Time spent waiting for the client's body does not
/// count towards the upstream's timeout.
#[derive(Debug, Clone, Copy)]
enum Awaited {
    Client,
    Upstream { since: Instant },
}

impl Exchange {
    pub(crate) fn new(write: Option<Write>, metrics: &Arc<Metrics>) -> Arc<Self> {
        Arc::new(Self {
            ends: write.as_ref().map(|write| write.ends),
            admission: write.as_ref().map(|write| (write.tenure, Arc::clone(&write.gate))),
            write: Mutex::new(write),
            began: AtomicBool::new(false),
            body_done: AtomicBool::new(false),
            answer_done: AtomicBool::new(false),
            awaited: Mutex::new(Awaited::Upstream { since: Instant::now() }),
            cut: OnceLock::new(),
            metrics: Arc::clone(metrics),
            runtime: Handle::current(),
        })
    }

    /// Fails if this is a write that must stop, because the proxy does not safely hold its own
    /// lock. This reads the clock, so a process that was frozen notices even before its other tasks
    /// have run.
    pub(crate) fn check_gate(&self) -> Result<(), Problem> {
        self.admission.as_ref().map_or(Ok(()), |(tenure, gate)| gate.pass_in(*tenure))
    }

    /// Whether this is a fenced write.
    pub(crate) fn is_write(&self) -> bool {
        self.ends.is_some()
    }

    pub(crate) fn runtime(&self) -> &Handle {
        &self.runtime
    }

    pub(crate) fn ends(&self) -> Option<Instant> {
        self.ends
    }

    /// Records that the upstream may receive bytes of the request from here on.
    pub(crate) fn begin(&self) {
        self.began.store(true, Ordering::Release);
        self.wait_for_upstream();
    }

    /// Undoes `begin`, because the connection has returned the request without sending any of it.
    pub(crate) fn unsent(&self) {
        self.began.store(false, Ordering::Release);
    }

    pub(crate) fn has_begun(&self) -> bool {
        self.began.load(Ordering::Acquire)
    }

    pub(crate) fn body_done(&self) {
        self.body_done.store(true, Ordering::Release);
        self.wait_for_upstream();
    }

    pub(crate) fn is_body_done(&self) -> bool {
        self.body_done.load(Ordering::Acquire)
    }

    pub(crate) fn answer_done(&self) {
        self.answer_done.store(true, Ordering::Release);
    }

    /// Suspends the upstream's timeout while the client's body is awaited.
    pub(crate) fn wait_for_client(&self) {
        *self.awaited.lock() = Awaited::Client;
    }

    /// Restarts the upstream's timeout.
    pub(crate) fn wait_for_upstream(&self) {
        *self.awaited.lock() = Awaited::Upstream { since: Instant::now() };
    }

    /// Resolves once the upstream has been awaited for `limit` without progress.
    pub(crate) async fn upstream_silent(&self, limit: Duration) {
        loop {
            let awaited = *self.awaited.lock();
            match awaited {
                Awaited::Upstream { since } if since.elapsed() >= limit => return,
                Awaited::Upstream { since } => sleep_until(since + limit).await,
                Awaited::Client => sleep(limit).await,
            }
        }
    }

    /// Records why the exchange is being aborted. Only the first reason is kept.
    pub(crate) fn cut(&self, why: Cut) {
        let _ = self.cut.set(why);
    }

    pub(crate) fn why_cut(&self) -> Option<Cut> {
        self.cut.get().copied()
    }

    fn is_over(&self) -> bool {
        !self.has_begun() || (self.is_body_done() && self.answer_done.load(Ordering::Acquire))
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        let Some(write) = self.write.get_mut().take() else { return };
        if self.is_over() {
            return;
        }
        let settling = self.metrics.settling();
        drop(self.runtime.spawn(async move {
            sleep(write.settle).await;
            drop((write.pass, write.permit, settling));
        }));
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::settings::Limits;
    use leasehold_client::fence::{Fence as _, Options, RedbFence, Usage};
    use tempfile::TempDir;
    use tokio::sync::Semaphore;

    /// An exchange without a write.
    pub(crate) fn read() -> Arc<Exchange> {
        Exchange::new(None, &Metrics::new(&Limits::default()).expect("metrics"))
    }

    /// The exchange of a write admitted in the gate's first tenure.
    pub(crate) async fn write(gate: &Arc<Gate>) -> (Arc<Exchange>, TempDir) {
        let dir = tempfile::tempdir().expect("a directory");
        let fence = RedbFence::open(dir.path().join("fence.redb"), Options::new()).expect("opened");
        let metrics = Metrics::new(&Limits::default()).expect("metrics");
        let write = Write {
            pass: fence.admit("r", 1, Usage::Many).await.expect("new"),
            settle: Duration::ZERO,
            tenure: Tenure::default(),
            gate: Arc::clone(gate),
            permit: Arc::new(Semaphore::new(1)).try_acquire_owned().expect("free"),
            ends: Instant::now() + Duration::from_secs(600),
        };
        (Exchange::new(Some(write), &metrics), dir)
    }
}
