//! A value that follows the files that it is made of.

use parking_lot::{Condvar, Mutex, RwLock};
use std::fmt;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

/// The content is compared, because Kubernetes swaps links and other tools keep the time.
const EVERY: Duration = Duration::from_millis(500);

/// How often [`reload_all`] has been called.
static REQUESTS: Mutex<u64> = Mutex::new(0);
static REQUESTED: Condvar = Condvar::new();

/// Makes every value of this process read its files now, and log the result. It does not wait.
pub fn reload_all() {
    *REQUESTS.lock() += 1;
    REQUESTED.notify_all();
}

/// Waits until the files are due to be read. Returns whether that was requested.
fn wait_for_turn(answered: &mut u64) -> bool {
    let mut requests = REQUESTS.lock();
    REQUESTED.wait_while_for(&mut requests, |requests| *requests == *answered, EVERY);
    let is_requested = *requests != *answered;
    *answered = *requests;
    is_requested
}

/// The last value that the files gave.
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
            // Half of a file may be valid too. Whoever asks for a reload has finished writing.
            if !is_at_rest && !is_requested {
                continue;
            }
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
    /// The value in force.
    pub fn get(&self) -> Arc<T> {
        Arc::clone(&self.value.read())
    }

    /// Rises after each change of the value.
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// Why the files, as they are now, are not in force.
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
