//! Storage faults, and the signal that stops the node after one.

use std::error::Error;
use std::io;
use std::sync::{Arc, OnceLock};
use tokio::sync::watch;

pub(crate) type AnyError = Box<dyn Error + Send + Sync>;

/// The `doing` of a fault made by `StorageFault::barred`, by which `is_divergence` knows it.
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

    /// The fault of a data directory that contradicts its cluster, so that no node may run on it
    /// again.
    pub(crate) fn barred(why: String) -> Self {
        Self::new("the data directory", BARRED, why)
    }

    /// Whether the data contradicts the cluster: it has diverged, or is a copy of a running node's.
    #[must_use]
    pub fn is_divergence(&self) -> bool {
        self.doing == BARRED
    }

    /// Wraps the fault in an `io::Error`, which openraft's storage traits must return.
    pub(crate) fn to_io(&self) -> io::Error {
        io::Error::other(self.clone())
    }
}

/// Holds the first storage fault, and signals it so that the node stops.
///
/// A failed operation is never retried. After a failed sync the kernel may drop the dirty pages,
/// and the next sync would report success without having written them.
#[derive(Debug, Clone)]
pub(crate) struct Fatal {
    first: watch::Sender<Option<StorageFault>>,
    recorder: Arc<OnceLock<Arc<dyn FaultRecorder>>>,
}

/// Leaves a note of a storage fault for the next start. It runs before the fault is signalled,
/// because the process may exit as soon as it is.
pub(crate) trait FaultRecorder: std::fmt::Debug + Send + Sync {
    fn note_fault(&self);
}

impl Fatal {
    pub(crate) fn new() -> Self {
        Self { first: watch::Sender::new(None), recorder: Arc::default() }
    }

    pub(crate) fn set_recorder(&self, recorder: Arc<dyn FaultRecorder>) {
        let _ = self.recorder.set(recorder);
    }

    /// Signals `fault`, which stops the node. Only the first fault is kept and logged, because
    /// later ones usually follow from it.
    pub(crate) fn report(&self, fault: &StorageFault) {
        self.recorder.get().inspect(|recorder| recorder.note_fault());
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

    /// Builds the fault for a failed operation on `file`, reports it, and returns it.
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

    /// Returns a receiver whose value changes once, from `None` to the first fault.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<StorageFault>> {
        self.first.subscribe()
    }
}

/// A guard that reports a storage fault if it is dropped during a panic. The node then stops,
/// instead of waiting for ever for a dead thread.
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
