//! Compiles the stored policies in the background, and retries those that fail.
//!
//! Each tier (standard or large policies) has its own queue and thread, so that a small policy
//! never waits for a large one, which can take a minute. A thread exits when everything in its
//! queue is compiled. The queues hold weak references, so a policy that has been deleted is
//! skipped.

use super::module::Module;
use crate::sandbox::{self, Policy, Rejection, Sandbox};
use leasehold_util::metrics::Maker;
use leasehold_wire::api::Tier;
use parking_lot::{Condvar, Mutex, MutexGuard};
use prometheus::{Histogram, IntCounter, IntGauge, Registry};
use std::sync::{Arc, Weak};
use std::time::Instant;

/// Compiles policies in the sandbox, and updates the metrics of compiling.
#[derive(Debug, Clone)]
pub(super) struct Loader {
    sandbox: Sandbox,
    seconds: Histogram,
    failures: IntCounter,
    cache_hits: IntCounter,
    cache_bytes: IntGauge,
}

impl Loader {
    pub(super) fn load(&self, bytes: &[u8]) -> Result<Arc<Policy>, Rejection> {
        self.measure(|| self.sandbox.load(bytes))
    }

    fn measure(
        &self,
        load: impl FnOnce() -> Result<Policy, Rejection>,
    ) -> Result<Arc<Policy>, Rejection> {
        let _timer = self.seconds.start_timer();
        let policy = load().inspect_err(|_| self.failures.inc())?;
        if policy.tier() == sandbox::Tier::Large {
            self.cache_hits.inc_by(policy.is_from_cache().into());
            self.cache_bytes.set(self.sandbox.cache_bytes().try_into().unwrap_or(i64::MAX));
        }
        Ok(Arc::new(policy))
    }

    fn compile(&self, module: &Module) {
        module.attempt(|bytes| {
            self.measure(|| self.sandbox.load_stored(bytes)).map_err(|why| why.to_string())
        });
    }
}

#[derive(Debug, Default)]
struct Queue {
    /// The policies to compile, the most urgent first.
    modules: Vec<Weak<Module>>,
    has_thread: bool,
}

#[derive(Debug)]
pub(super) struct Compiler {
    pub loader: Loader,
    standard: SharedQueue,
    large: SharedQueue,
}

/// A queue, and the condition variable that wakes its thread when the queue is replaced.
type SharedQueue = Arc<(Mutex<Queue>, Condvar)>;

impl Compiler {
    pub(super) fn new(sandbox: Sandbox, registry: &Registry) -> prometheus::Result<Self> {
        let seconds = Maker(registry).histogram(
            "leasehold_policy_compile_seconds",
            "How long it took to check and compile a policy.",
            &[0.03, 0.1, 0.3, 1.0, 3.0, 10.0, 30.0, 90.0],
        )?;
        let failures = Maker(registry).counter(
            "leasehold_policy_compile_failures_total",
            "Uploads and stored versions that this node refused or could not compile.",
        )?;
        let cache_hits = Maker(registry).counter(
            "leasehold_policy_cache_hits_total",
            "Large policies whose compiled code was kept, and so was not compiled again.",
        )?;
        let cache_bytes = Maker(registry).gauge(
            "leasehold_policy_cache_bytes",
            "The size of the compiled code that is kept on disk.",
        )?;
        let loader = Loader { sandbox, seconds, failures, cache_hits, cache_bytes };
        Ok(Self { loader, standard: Arc::default(), large: Arc::default() })
    }

    /// Replaces the contents of both queues with `modules`, and starts their threads if necessary.
    pub(super) fn start(&self, modules: Vec<Weak<Module>>) {
        let is_large =
            |module: &Weak<Module>| module.upgrade().is_some_and(|it| it.tier == Tier::Large);
        let (large, standard) = modules.into_iter().partition(is_large);
        self.replace(&self.standard, standard);
        self.replace(&self.large, large);
    }

    fn replace(&self, shared: &SharedQueue, modules: Vec<Weak<Module>>) {
        let mut queue = shared.0.lock();
        queue.modules = modules;
        shared.1.notify_one();
        if queue.has_thread || queue.modules.is_empty() {
            return;
        }
        let shared = Arc::clone(shared);
        let loader = self.loader.clone();
        let thread = std::thread::Builder::new().name("policy-compile".into());
        match thread.spawn(move || work(&shared.0, &shared.1, &loader)) {
            Ok(_) => queue.has_thread = true,
            // The next change of the catalog tries again.
            Err(error) => {
                for module in queue.modules.iter().filter_map(Weak::upgrade) {
                    module
                        .fail(format!("cannot start the compiler thread: {error}"), Instant::now());
                }
            }
        }
    }
}

impl Drop for Compiler {
    /// Empties the queues, so that the threads exit.
    fn drop(&mut self) {
        self.start(Vec::new());
    }
}

/// The loop of a queue's thread. Compiles each module when it is due, and sleeps while only retries
/// are left that are not due yet.
fn work(queue: &Mutex<Queue>, changed: &Condvar, loader: &Loader) {
    let mut queue = queue.lock();
    loop {
        let now = Instant::now();
        let modules = queue.modules.iter().filter_map(Weak::upgrade);
        // Each module that is not compiled yet, with the time until its next attempt (`pause`).
        let left = modules.filter_map(|module| Some((module.due_in(now)?, module)));
        // Among the modules that are due, one that was never tried goes first. Otherwise modules
        // that fail slowly, and are due again each time, could keep it waiting for ever.
        let next = left.min_by_key(|(pause, module)| (*pause, !module.is_compiling()));
        let Some((pause, module)) = next else { break };
        if pause.is_zero() {
            MutexGuard::unlocked(&mut queue, || loader.compile(&module));
        } else {
            changed.wait_for(&mut queue, pause);
        }
    }
    queue.has_thread = false;
}
