//! Storage faults, and the signal that stops the node after one.

use std::error::Error;
use std::io;
use std::sync::{Arc, OnceLock};
use tokio::sync::watch;

pub(crate) type AnyError = Box<dyn Error + Send + Sync>;

const BARRED: &str = "continue using it";

/// A failed storage operation. The state of the file is unknown afterwards.
#[derive(Debug, Clone, thiserror::Error)]
#[error("{file}: could not {doing}")]
pub struct StorageFault {
    pub(crate) file: &'static str,
    pub(crate) doing: &'static str,
    #[source]
    cause: Arc<dyn Error + Send + Sync>,
}

impl StorageFault {
    pub(crate) fn new(file: &'static str, doing: &'static str, cause: impl Into<AnyError>) -> Self {
        Self { file, doing, cause: Arc::from(cause.into()) }
    }

    /// No node may run on this data directory again.
    pub(crate) fn barred(why: String) -> Self {
        Self::new("the data directory", BARRED, why)
    }

    /// Whether the data contradicts the cluster: it has diverged, or is a copy of a running node's.
    #[must_use]
    pub fn is_divergence(&self) -> bool {
        self.doing == BARRED
    }

    /// openraft's traits return `io::Error`.
    pub(crate) fn to_io(&self) -> io::Error {
        io::Error::other(self.clone())
    }
}

/// Holds the first fault, which stops the node. A retry is unsafe: after a failed sync the kernel
/// may drop the dirty pages, and the next sync would succeed without them.
#[derive(Debug, Clone)]
pub(crate) struct Fatal {
    first: watch::Sender<Option<StorageFault>>,
    last_will: Arc<OnceLock<Arc<dyn LastWill>>>,
}

/// Runs before anybody learns of a fault, since the process then exits at once.
pub(crate) trait LastWill: std::fmt::Debug + Send + Sync {
    fn note_fault(&self);
}

impl Fatal {
    pub(crate) fn new() -> Self {
        Self { first: watch::Sender::new(None), last_will: Arc::default() }
    }

    pub(crate) fn leave_to(&self, will: Arc<dyn LastWill>) {
        let _ = self.last_will.set(will);
    }

    /// Keeps only the first fault; later ones usually follow from it.
    pub(crate) fn report(&self, fault: &StorageFault) {
        self.last_will.get().inspect(|will| will.note_fault());
        let is_first = self.first.send_if_modified(|first| {
            let empty = first.is_none();
            first.get_or_insert_with(|| fault.clone());
            empty
        });
        if is_first && !fault.is_divergence() {
            let cause = fault.source().map(ToString::to_string).unwrap_or_default();
            tracing::error!(file = fault.file, doing = fault.doing, cause, "storage failed");
        }
    }

    /// Reports a failed step and returns its fault.
    pub(crate) fn raise(
        &self,
        file: &'static str,
        doing: &'static str,
        cause: impl Into<AnyError>,
    ) -> StorageFault {
        let fault = StorageFault::new(file, doing, cause);
        self.report(&fault);
        fault
    }

    pub(crate) fn get(&self) -> Option<StorageFault> {
        self.first.borrow().clone()
    }

    /// Changes once, from `None` to the fault.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<StorageFault>> {
        self.first.subscribe()
    }
}

/// Reports a panic as a fault, so that nothing waits for a dead thread.
#[derive(Debug)]
pub(crate) struct Sentinel {
    pub(crate) fatal: Fatal,
    pub(crate) file: &'static str,
}

impl Drop for Sentinel {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.fatal.report(&StorageFault::new(
                self.file,
                "continue writing",
                "the writer thread panicked",
            ));
        }
    }
}
