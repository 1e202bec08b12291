//! [`Reloaded`], a value that is loaded from files, and loaded again when they change. So a
//! certificate or a key can be replaced without a restart.
//!
//! A thread for each value polls the files. It loads them only after two polls in a row have seen
//! the same content, because a half-written file can be valid too. If loading fails, the previous
//! value stays in use.

use parking_lot::{Condvar, Mutex, RwLock};
use std::fmt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// How often the files are read. We compare their content and not their modification times, because
/// Kubernetes replaces a file by swapping symbolic links, and other tools preserve the time.
const EVERY: Duration = Duration::from_millis(500);

/// How often [`reload_all`] has been called.
static REQUESTS: Mutex<u64> = Mutex::new(0);
static REQUESTED: Condvar = Condvar::new();

/// Makes every [`Reloaded`] of this process read its files now, and log the result. It returns
/// without waiting for them.
pub fn reload_all() {
    *REQUESTS.lock() += 1;
    REQUESTED.notify_all();
}

/// Waits until the next poll is due. Returns whether [`reload_all`] has asked for it. `answered` is
/// the value of `REQUESTS` that this thread has already acted on.
fn wait_for_turn(answered: &mut u64) -> bool {
    let mut requests = REQUESTS.lock();
    REQUESTED.wait_while_for(&mut requests, |requests| *requests == *answered, EVERY);
    let is_requested = *requests != *answered;
    *answered = *requests;
    is_requested
}

/// The value from the last successful load of some files.
pub struct Reloaded<T> {
    value: RwLock<Arc<T>>,
    version: AtomicU64,
    failure: Mutex<Option<String>>,
}

impl<T: Send + Sync + 'static> Reloaded<T> {
    /// Calls `load` now, and on a thread of its own whenever one of `paths` has changed.
    pub fn start(
        paths: Vec<PathBuf>,
        load: impl Fn() -> Result<T, String> + Send + 'static,
    ) -> Result<Arc<Self>, String> {
        let answered = *REQUESTS.lock();
        let seen = contents(&paths);
        let value = RwLock::new(Arc::new(load()?));
        let this = Arc::new(Self { value, version: AtomicU64::new(0), failure: Mutex::new(None) });
        let weak = Arc::downgrade(&this);
        let thread = std::thread::Builder::new().name("reload".to_owned());
        let spawned = thread.spawn(move || Self::follow(&weak, &paths, seen, answered, load));
        spawned
            .map(|_| this)
            .map_err(|error| format!("cannot start the thread that reloads changed files: {error}"))
    }

    /// The thread's loop, which ends when the value is dropped. `seen` is the content at the last
    /// load, and `before` is the content at the previous poll.
    fn follow(
        this: &Weak<Self>,
        paths: &[PathBuf],
        mut seen: Contents,
        mut answered: u64,
        load: impl Fn() -> Result<T, String>,
    ) {
        let mut before = seen.clone();
        loop {
            let is_requested = wait_for_turn(&mut answered);
            let Some(this) = this.upgrade() else { return };
            let now = contents(paths);
            let is_at_rest = std::mem::replace(&mut before, now.clone()) == now;
            // Wait until the files stop changing. A requested reload need not wait, because whoever
            // asks for it has finished writing.
            if !is_at_rest && !is_requested {
                continue;
            }
            // After a failure, the load is tried again even if the files are unchanged.
            if now == seen && this.failure().is_none() {
                if is_requested {
                    tracing::info!(files = ?paths, "unchanged");
                }
                continue;
            }
            seen = now;
            let failure = load().map(|value| {
                *this.value.write() = Arc::new(value);
                this.version.fetch_add(1, Ordering::Release);
                tracing::info!(files = ?paths, "reloaded");
            });
            if let Err(why) = &failure
                && (is_requested || this.failure().as_ref() != Some(why))
            {
                tracing::warn!(
                    why,
                    "could not reload a changed file: the previous version stays in use"
                );
            }
            *this.failure.lock() = failure.err();
        }
    }
}

type Contents = Vec<Option<Vec<u8>>>;

fn contents(paths: &[PathBuf]) -> Contents {
    paths.iter().map(|path| crate::file::bytes(path).ok()).collect()
}

impl<T> Reloaded<T> {
    /// The current value. A later reload does not change the returned `Arc`.
    pub fn get(&self) -> Arc<T> {
        Arc::clone(&self.value.read())
    }

    /// A counter that rises with each successful reload.
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// Why the last reload has failed, or `None` if it has succeeded.
    pub fn failure(&self) -> Option<String> {
        self.failure.lock().clone()
    }
}

/// Omits the value, which may be a secret.
impl<T> fmt::Debug for Reloaded<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reloaded").field("version", &self.version()).finish_non_exhaustive()
    }
}
