//! Tracks one upstream request, and decides when a write is over.
//!
//! A write is over when its whole body was sent and its whole response was read. Otherwise it
//! counts as in flight for the settle time after its connection ended. Both bodies and the
//! connection share the exchange; the connection drops it last.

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

/// Why the proxy cut an exchange.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cut {
    /// The client disconnected mid-body.
    ClientGone,
    /// The client stalled mid-body.
    ClientSilent,
    /// The write exceeded `write_max`.
    TooLong,
    /// The gate closed.
    NotReady,
}

/// An admitted write.
#[derive(Debug)]
pub(crate) struct Write {
    pub(crate) pass: Pass,
    pub(crate) settle: Duration,
    /// The tenure that admitted it.
    pub(crate) tenure: Tenure,
    pub(crate) gate: Arc<Gate>,
    /// Kept until the write is over, whether or not its client is still there.
    pub(crate) permit: OwnedSemaphorePermit,
    /// The deadline from `write_max`.
    pub(crate) ends: Instant,
}

#[derive(Debug)]
pub(crate) struct Exchange {
    write: Mutex<Option<Write>>,
    ends: Option<Instant>,
    admission: Option<(Tenure, Arc<Gate>)>,
    began: AtomicBool,
    body_done: AtomicBool,
    answer_done: AtomicBool,
    awaited: Mutex<Awaited>,
    cut: OnceLock<Cut>,
    metrics: Arc<Metrics>,
    runtime: Handle,
}

/// The side that the exchange is waiting for.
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

    /// Fails if a write must stop. Reads the clock, so a thawed process notices before its other
    /// tasks have run.
    pub(crate) fn check_gate(&self) -> Result<(), Problem> {
        self.admission.as_ref().map_or(Ok(()), |(tenure, gate)| gate.pass_in(*tenure))
    }

    pub(crate) fn is_write(&self) -> bool {
        self.ends.is_some()
    }

    pub(crate) fn runtime(&self) -> &Handle {
        &self.runtime
    }

    pub(crate) fn ends(&self) -> Option<Instant> {
        self.ends
    }

    /// From here on the upstream may have received bytes.
    pub(crate) fn begin(&self) {
        self.began.store(true, Ordering::Release);
        self.wait_for_upstream();
    }

    /// The connection returned the request unsent.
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

    pub(crate) fn wait_for_client(&self) {
        *self.awaited.lock() = Awaited::Client;
    }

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

    /// The first reason stays.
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
