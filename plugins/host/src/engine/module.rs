//! Tracks whether this node has compiled one stored Wasm file, and lets requests wait for that.
//!
//! A [`Module`] is *compiling* until its first attempt ends. It is then either *ready* for good, or
//! *failed*. A failed module is tried again with exponential backoff, because the cause may be this
//! machine, such as a lack of memory. Requests wait only for the first attempt. The attempts are
//! made by the threads in `compiler.rs`.

use crate::catalog::StoredVersion;
use crate::sandbox::{self, Policy};
use leasehold_wire::api::Tier;
use parking_lot::{Condvar, Mutex};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio::sync::Notify;

/// The delay before the first retry. It doubles after each failure, up to `LONGEST_PAUSE`.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(300);

/// The latest failed attempt, and the delay until the next attempt.
#[derive(Debug)]
struct Failed {
    message: String,
    at: Instant,
    pause: Duration,
}

#[derive(Debug)]
pub(super) struct Module {
    pub tier: Tier,
    pub bytes: usize,
    pub sha256: String,
    /// The Wasm file, in the pieces in which the catalog stores it.
    chunks: Vec<Arc<[u8]>>,
    policy: OnceLock<Arc<Policy>>,
    failed: Mutex<Option<Failed>>,
    /// Wakes the threads in [`Self::wait`] when an attempt ends.
    threads: Condvar,
    /// Wakes the async tasks in [`Self::compiled`] when an attempt ends.
    tasks: Notify,
}

impl Module {
    pub(super) fn new(version: &StoredVersion, chunks: Vec<Arc<[u8]>>) -> Self {
        Self {
            tier: version.tier,
            bytes: version.bytes,
            sha256: version.sha256.clone(),
            chunks,
            policy: OnceLock::new(),
            failed: Mutex::default(),
            threads: Condvar::new(),
            tasks: Notify::new(),
        }
    }

    pub(super) fn policy(&self) -> Option<&Arc<Policy>> {
        self.policy.get()
    }

    /// Why the last attempt failed, unless the code is ready.
    pub(super) fn failure(&self) -> Option<String> {
        let failed = self.failed.lock();
        failed.as_ref().filter(|_| self.policy().is_none()).map(|failed| failed.message.clone())
    }

    pub(super) fn why_not_ready(&self) -> String {
        match self.failure() {
            Some(message) => format!("this node could not compile the policy: {message}"),
            None => "this node is still compiling the policy".to_owned(),
        }
    }

    /// Whether the first attempt has yet to end.
    pub(super) fn is_compiling(&self) -> bool {
        self.policy().is_none() && self.failed.lock().is_none()
    }

    /// Waits for the end of the first attempt.
    pub(super) async fn compiled(&self) {
        // Register before the check, so that an attempt that ends in between is not missed.
        let ended = self.tasks.notified();
        if self.is_compiling() {
            ended.await;
        }
    }

    /// Blocks until the first attempt or the timeout ends.
    pub(super) fn wait(&self, timeout: Duration) -> Option<&Arc<Policy>> {
        let compiling = |failed: &mut Option<Failed>| failed.is_none() && self.policy().is_none();
        self.threads.wait_while_for(&mut self.failed.lock(), compiling, timeout);
        self.policy()
    }

    /// How long it is until the next attempt, if one is needed.
    pub(super) fn due_in(&self, now: Instant) -> Option<Duration> {
        let due = self.failed.lock().as_ref().map_or(now, |failed| failed.at + failed.pause);
        self.policy().is_none().then(|| due.saturating_duration_since(now))
    }

    /// Makes one attempt to compile, with `load`. A panic counts as a failure, because otherwise
    /// the attempt would never end, and requests and the node's readiness wait for it.
    pub(super) fn attempt(&self, load: impl FnOnce(&[u8]) -> Result<Arc<Policy>, String>) {
        let loaded = catch_unwind(AssertUnwindSafe(|| load(&self.source()?)));
        match loaded.unwrap_or_else(|_| Err("the WebAssembly sandbox panicked".to_owned())) {
            Ok(policy) => self.succeed(policy),
            Err(message) => self.fail(message, Instant::now()),
        }
    }

    /// Joins the chunks into the uploaded file, and verifies its checksum.
    fn source(&self) -> Result<Vec<u8>, String> {
        let intact =
            Some(self.chunks.concat()).filter(|bytes| sandbox::sha256(bytes) == self.sha256);
        intact.ok_or_else(|| {
            format!(
                "the stored policy is corrupt: its checksum does not match the SHA-256 {}",
                self.sha256
            )
        })
    }

    pub(super) fn succeed(&self, policy: Arc<Policy>) {
        self.policy.get_or_init(|| policy);
        self.end_attempt(None);
    }

    pub(super) fn fail(&self, message: String, at: Instant) {
        tracing::warn!(sha256 = self.sha256, reason = message, "cannot compile a policy");
        let pause = self.failed.lock().as_ref().map_or(FIRST_PAUSE, |last| last.pause * 2);
        self.end_attempt(Some(Failed { message, at, pause: pause.min(LONGEST_PAUSE) }));
    }

    fn end_attempt(&self, failed: Option<Failed>) {
        *self.failed.lock() = failed;
        self.threads.notify_all();
        self.tasks.notify_waiters();
    }
}
