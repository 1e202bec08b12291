//! What one node does with the catalog: it compiles, evaluates, quarantines and records.

mod backtest;
mod chain;
mod compiler;
mod denial_log;
mod denials;
mod dry_run;
mod failures;
mod last_verdicts;
mod likeness;
mod link;
mod load_parts;
mod metrics;
mod module;
mod nature;
mod offline;
mod previous;
mod quarantine;
mod question;
mod recording;
mod refused;
mod reports;
mod snapshot;
mod status;
mod survey;
mod tally;
#[cfg(test)]
mod tests;
mod trial;

pub use chain::{Chain, Terms};
pub use last_verdicts::LastVerdicts;
pub use link::Ruling;
pub use load_parts::LoadParts;
pub use offline::{Judged, Offline};
pub use previous::ReadsPrevious;
pub use question::{Occasion, Question};
pub use recording::Redaction;
pub use reports::VerdictCounter;
pub use status::{Lacks, add_states};
pub use survey::{Inquiry, Survey};
pub use trial::Trial;

use crate::catalog::Catalog;
use crate::sandbox::{self, Policy, Rejection, Sandbox};
use compiler::Compiler;
use leasehold_util::metrics::Maker;
use leasehold_wire::api::PolicyOperation;
use metrics::Metrics;
use parking_lot::{Mutex, RwLock};
use prometheus::Registry;
use recording::Recording;
use snapshot::Snapshot;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

/// How many compiled uploads and built-in policies are kept until the catalog has them.
const UPLOADS_MAX: usize = 8;

/// What an operator chooses.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// How many requests are kept for back-tests.
    pub record: usize,
    /// What is left out of them.
    pub redact: Redaction,
}

/// The policies of one node.
#[derive(Debug)]
pub struct Policies {
    /// Locked for writing only to swap the pointer.
    current: Arc<RwLock<Arc<Snapshot>>>,
    /// The version of the catalog. It rises after the swap.
    version: AtomicU64,
    /// False while there is no policy.
    active: AtomicBool,
    /// Held while a snapshot is made.
    syncing: Mutex<()>,
    /// By SHA-256, newest first.
    uploads: Mutex<VecDeque<(String, Arc<Policy>)>>,
    compiler: Compiler,
    metrics: Metrics,
}

impl Policies {
    /// Starts with an empty catalog and no thread.
    pub fn new(
        sandbox: Sandbox,
        options: Options,
        registry: &Registry,
    ) -> prometheus::Result<Self> {
        let recording = Recording::new(options.record, options.redact);
        let current = Arc::new(RwLock::new(Arc::new(Snapshot::empty(recording))));
        status::register(registry, &current)?;
        Ok(Self {
            current,
            version: AtomicU64::new(0),
            active: AtomicBool::new(false),
            syncing: Mutex::default(),
            uploads: Mutex::default(),
            compiler: Compiler::new(sandbox, registry)?,
            metrics: Metrics::register(Maker(registry))?,
        })
    }

    /// Tells `counter` of all verdicts from now on. Only the first call has an effect.
    pub fn count_verdicts_with(&self, counter: Box<VerdictCounter>) {
        let _ = self.snapshot().reports.journal.set(counter);
    }

    /// The version of the catalog that requests are evaluated by.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    /// The catalog that requests are evaluated by.
    #[must_use]
    pub fn catalog(&self) -> Arc<Catalog> {
        Arc::clone(&self.current.read().catalog)
    }

    /// Evaluates by this catalog from now on, unless it is older. Compiles in the background.
    pub fn sync(&self, catalog: Catalog) {
        let _syncing = self.syncing.lock();
        if catalog.version() > self.version() {
            self.swap(catalog);
            self.compiler.start(self.snapshot().uncompiled());
        }
    }

    fn swap(&self, catalog: Catalog) {
        let version = catalog.version();
        let active = catalog.versions().next().is_some() || catalog.readable().is_err();
        let old = self.snapshot();
        let new = old.next(catalog, &self.metrics);
        self.uploads.lock().retain(|(sha256, policy)| {
            let Some(module) = new.modules.get(sha256) else { return true };
            module.succeed(Arc::clone(policy));
            false
        });
        *self.current.write() = Arc::new(new);
        self.active.store(active, Ordering::Release);
        self.version.store(version, Ordering::Release);
    }

    /// Checks and compiles an upload, which is then ready as soon as the catalog has it. Blocks.
    pub fn load(&self, bytes: &[u8]) -> Result<Arc<Policy>, Rejection> {
        let sha256 = sandbox::sha256(bytes);
        if let Some(known) = self.snapshot().modules.get(&sha256).and_then(|m| m.policy()) {
            return Ok(Arc::clone(known));
        }
        if let Some((_, known)) = self.uploads.lock().iter().find(|(kept, _)| *kept == sha256) {
            return Ok(Arc::clone(known));
        }
        let policy = self.compiler.loader.load(bytes)?;
        let mut uploads = self.uploads.lock();
        uploads.push_front((sha256, Arc::clone(&policy)));
        uploads.truncate(UPLOADS_MAX);
        Ok(policy)
    }

    /// Whether the catalog holds any policy.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.active.load(Ordering::Acquire)
    }

    /// Whether any binding asks for renewals.
    #[must_use]
    pub fn evaluates_renewals(&self) -> bool {
        self.is_active() && self.current.read().evaluates_renewals
    }

    /// The bindings that evaluate a request. `None` if there is nothing to evaluate or to record.
    #[must_use]
    pub fn chain(&self, resource: &str, operation: PolicyOperation) -> Option<Chain> {
        if !self.is_active() {
            return None;
        }
        Chain::find(self.snapshot(), resource, operation)
    }

    fn snapshot(&self) -> Arc<Snapshot> {
        Arc::clone(&self.current.read())
    }
}
