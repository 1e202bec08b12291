//! Runs the policies on one node: compiles them, evaluates requests, and keeps what operators need
//! to see of the results.
//!
//! The *catalog* is the replicated store of policies and of *bindings*, each of which applies a
//! policy to the locks that match a pattern. Whenever it changes, [`Policies::sync`] builds an
//! immutable [`Snapshot`] of it and swaps that in. A request takes the current snapshot, finds its
//! [`Chain`] (the bindings that match its resource), and evaluates it. So a request sees one state
//! of the catalog throughout, and does not wait while the next snapshot is built. Background
//! threads compile the policies that a new snapshot needs.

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

/// The most compiled policies that are cached before the catalog has stored them.
const UPLOADS_MAX: usize = 8;

/// The node's settings for recording requests. A *back-test* tries a candidate policy on them.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// How many requests are kept for back-tests.
    pub record: usize,
    /// The fields of a request that are hidden in the recording, the lists of denials and the log.
    pub redact: Redaction,
}

/// One node's compiled policies and bindings. It is the entry point for evaluating requests.
#[derive(Debug)]
pub struct Policies {
    /// The snapshot that new requests use. It is locked for writing only to swap the pointer.
    current: Arc<RwLock<Arc<Snapshot>>>,
    /// The version of the catalog in `current`. It is set after the swap, so whoever reads a
    /// version here then gets a snapshot that is at least as new.
    version: AtomicU64,
    /// False while the catalog has no policy and is readable. Requests then skip the lock on
    /// `current`.
    active: AtomicBool,
    /// Held while a snapshot is built, so that an older catalog cannot replace a newer one.
    syncing: Mutex<()>,
    /// Compiled policies that the catalog does not have yet, with their SHA-256, newest first. An
    /// upload is compiled to check it, and this cache saves compiling it again once it is stored.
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

    /// Checks and compiles an upload, and caches the code so that the policy can run as soon as the
    /// catalog has stored it. Blocks the thread.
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

    /// Whether requests must be evaluated: the catalog has a policy, or has an unreadable entry.
    #[must_use]
    pub fn is_active(&self) -> bool {
        self.active.load(Ordering::Acquire)
    }

    /// Whether any binding that is not off has `on_renew`.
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
