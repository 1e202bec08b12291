//! This crate's only access to clocks, timers, tasks and randomness.
//!
//! Clippy forbids the direct calls everywhere else (`.clippy.toml`), so that a reader can see which
//! clock each rule uses:
//! - [`now`] is the monotonic clock, on which every deadline is measured.
//! - [`wall_clock_ms`] dates records, and ignores short-lived jumps of the machine's clock.
//! - [`system_clock_ms`] is the machine's clock as it is.

#![allow(clippy::disallowed_methods, reason = "this is the seam")]

pub(crate) mod dates;
pub(crate) mod for_raft;
pub(crate) mod held;
pub(crate) mod inline;
pub(crate) mod polling;
pub(crate) mod record_clock;

use futures_util::future::BoxFuture;
use parking_lot::{Mutex, MutexGuard};
use record_clock::RecordClock;
use std::cell::RefCell;
use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use tokio::sync::Notify;

/// The monotonic clock. It never jumps. It stands still while the machine is suspended, which can
/// only make leases longer.
pub(crate) fn now() -> Instant {
    tokio::time::Instant::now().into_std()
}

pub(crate) fn since(then: Instant) -> Duration {
    now().saturating_duration_since(then)
}

pub(crate) async fn sleep_until(at: Instant) {
    tokio::time::sleep_until(at.into()).await;
}

pub(crate) async fn timeout_at<F: Future>(at: Instant, future: F) -> Option<F::Output> {
    tokio::time::timeout_at(at.into(), future).await.ok()
}

pub(crate) async fn sleep(duration: Duration) {
    tokio::time::sleep(duration).await;
}

/// Tokio compiles its task machinery again for each type of future, so all tasks get this one.
fn erased(task: impl Future<Output = ()> + Send + 'static) -> BoxFuture<'static, ()> {
    Box::pin(task)
}

/// Spawns a detached task.
pub(crate) fn spawn(task: impl Future<Output = ()> + Send + 'static) {
    tokio::spawn(erased(task));
}

/// A task that ends when this is dropped.
#[derive(Debug)]
pub(crate) struct Task(tokio::task::AbortHandle);

impl Task {
    pub(crate) fn spawn(task: impl Future<Output = ()> + Send + 'static) -> Self {
        Self(tokio::spawn(erased(task)).abort_handle())
    }

    pub(crate) fn is_over(&self) -> bool {
        self.0.is_finished()
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Spawns tasks on the node's runtime from any thread.
#[derive(Debug, Clone)]
pub(crate) struct Spawner(tokio::runtime::Handle);

impl Spawner {
    /// For the runtime that this is called on.
    pub(crate) fn here() -> Self {
        Self(tokio::runtime::Handle::current())
    }

    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.0.spawn(erased(task));
    }
}

/// Runs work on a blocking thread. Returns `None` if the work panicked, or was cancelled by a
/// shutdown.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let work: Box<dyn FnOnce() -> T + Send> = Box::new(work);
    tokio::task::spawn_blocking(work).await.ok()
}

/// The error for blocking work that panicked or was cancelled by a shutdown.
pub(crate) fn lost() -> std::io::Error {
    std::io::Error::other("internal error in a storage operation")
}

/// The time for records and display: the wall clock without its short-lived jumps. It does follow a
/// jump that lasts, so it is not monotonic.
pub(crate) fn wall_clock_ms() -> u64 {
    record_clock().now()
}

/// Locks the [`RecordClock`], which filters the wall clock's jumps, and gives it a new reading. A
/// process has only one. Take no other lock while holding it.
pub(crate) fn record_clock() -> MutexGuard<'static, RecordClock> {
    // Use the standard library's `Instant`. Tests can pause tokio's clock, and the wall clock would
    // then seem to jump ahead.
    static CLOCK: LazyLock<(Instant, Mutex<RecordClock>)> =
        LazyLock::new(|| (Instant::now(), Mutex::new(RecordClock::new(system_clock_ms()))));
    let mut clock = CLOCK.1.lock();
    clock.advance(ms(CLOCK.0.elapsed()), system_clock_ms());
    clock
}

/// The wall clock as the machine shows it.
pub(crate) fn system_clock_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// 128 bits from the operating system.
///
/// # Panics
///
/// If the operating system gives no randomness. Lease ids must be unguessable, so the node cannot
/// work without it.
pub(crate) fn random() -> u128 {
    thread_local! {
        /// Every acquire needs an id, so one system call fetches many.
        static UNUSED: RefCell<Vec<[u8; 16]>> = const { RefCell::new(Vec::new()) };
    }
    UNUSED.with_borrow_mut(|unused| {
        if unused.is_empty() {
            let mut fresh = vec![[0; 16]; 64];
            getrandom::fill(fresh.as_flattened_mut())
                .expect("the operating system gives randomness");
            *unused = fresh;
        }
        u128::from_le_bytes(unused.pop().expect("it was refilled"))
    })
}

pub(crate) async fn yield_now() {
    tokio::task::yield_now().await;
}

/// Whole milliseconds, rounded down.
pub(crate) fn ms(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// A flag that is set once and can be awaited.
#[derive(Debug, Clone, Default)]
pub(crate) struct Latch(Arc<(AtomicBool, Notify)>);

impl Latch {
    pub(crate) fn set(&self) {
        self.0.0.store(true, Ordering::SeqCst);
        self.0.1.notify_waiters();
    }

    /// Whether the flag is set. Every request checks a latch, so this takes no lock.
    pub(crate) fn is_set(&self) -> bool {
        self.0.0.load(Ordering::SeqCst)
    }

    pub(crate) async fn wait(&self) {
        // Register for the notification before checking the flag, so that a `set` in between is not
        // missed.
        let set = self.0.1.notified();
        if !self.is_set() {
            set.await;
        }
    }
}
