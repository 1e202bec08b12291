//! Compiles in the background, on a thread that lives only while there is work.

use super::module::Module;
use crate::sandbox::{Policy, Rejection, Sandbox};
use leasehold_util::metrics::Maker;
use parking_lot::{Condvar, Mutex, MutexGuard};
use prometheus::{Histogram, IntCounter, Registry};
use std::sync::{Arc, Weak};
use std::time::Instant;

/// The sandbox, with metrics.
#[derive(Debug, Clone)]
pub(super) struct Loader {
    sandbox: Sandbox,
    seconds: Histogram,
    failures: IntCounter,
}

impl Loader {
    pub(super) fn load(&self, bytes: &[u8]) -> Result<Arc<Policy>, Rejection> {
        let _timer = self.seconds.start_timer();
        self.sandbox.load(bytes).map(Arc::new).inspect_err(|_| self.failures.inc())
    }

    fn compile(&self, module: &Module) {
        module.attempt(|bytes| self.load(bytes).map_err(|why| why.to_string()));
    }
}

#[derive(Debug, Default)]
struct Queue {
    /// The most urgent first.
    modules: Vec<Weak<Module>>,
    has_thread: bool,
}

#[derive(Debug)]
pub(super) struct Compiler {
    pub loader: Loader,
    queue: Arc<(Mutex<Queue>, Condvar)>,
}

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
        Ok(Self { loader: Loader { sandbox, seconds, failures }, queue: Arc::default() })
    }

    /// Replaces the queue.
    pub(super) fn start(&self, modules: Vec<Weak<Module>>) {
        let mut queue = self.queue.0.lock();
        queue.modules = modules;
        self.queue.1.notify_one();
        if queue.has_thread || queue.modules.is_empty() {
            return;
        }
        let (shared, loader) = (Arc::clone(&self.queue), self.loader.clone());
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
    fn drop(&mut self) {
        self.start(Vec::new());
    }
}

fn work(queue: &Mutex<Queue>, changed: &Condvar, loader: &Loader) {
    let mut queue = queue.lock();
    loop {
        let now = Instant::now();
        let modules = queue.modules.iter().filter_map(Weak::upgrade);
        let left = modules.filter_map(|module| Some((module.due_in(now)?, module)));
        // First attempts go first: slow failures that are due again could keep them waiting for
        // ever.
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
