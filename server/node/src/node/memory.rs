//! Refuses new locks and leases while the node is short of memory.
//!
//! The decision, called the *verdict*, is made and cached in `crate::memory`. This file gives it
//! the node's current load. Callers must not hold the lock of the lock table, because reading that
//! load takes it.

use super::{Inner, Node};
use crate::answer::Failure;
use crate::memory::{Load, MemoryLevel, REFRESH_EVERY, Verdict};
use crate::runtime;
use leasehold_core::command::Acquire;
use prometheus::IntGauge;
use std::sync::Weak;

impl Node {
    /// Sets the gauge from which the node reads the number of client connections, which take memory
    /// too. Only the first call has an effect.
    pub fn count_connections_with(&self, gauge: IntGauge) {
        self.inner.memory.connections.get_or_init(|| gauge);
    }

    /// How near this node is to its memory limit.
    #[must_use]
    pub fn memory_level(&self) -> MemoryLevel {
        self.memory_verdict().map_or(MemoryLevel::Ample, |verdict| verdict.level)
    }

    /// Refuses a request for something new, unless memory is ample.
    pub fn check_memory(&self) -> Result<(), Failure> {
        match self.memory_verdict() {
            Some(Verdict { level, max, .. }) if level > MemoryLevel::Ample => {
                self.inner.metrics.count_refusal("memory");
                Err(Failure::MemoryShort { max })
            }
            _ => Ok(()),
        }
    }

    /// Refuses an acquire while memory is short, unless its request id is known. Such a retry adds
    /// nothing to the lock table, and its client may need it to learn of its grant.
    pub(crate) fn check_memory_for(&self, request: &Acquire) -> Result<(), Failure> {
        if self.memory_level() == MemoryLevel::Ample || self.remembers(request) {
            return Ok(());
        }
        self.check_memory()
    }

    pub(crate) fn memory_verdict(&self) -> Option<Verdict> {
        self.inner.memory.verdict(|| self.load_on_memory())
    }

    /// Keeps the verdict fresh until the node is dropped.
    pub(super) async fn refresh_memory(inner: Weak<Inner>) {
        while let Some(node) = inner.upgrade().map(|inner| Self { inner }) {
            node.inner.memory.refresh(|| node.load_on_memory());
            drop(node);
            runtime::sleep(REFRESH_EVERY).await;
        }
    }

    fn load_on_memory(&self) -> Load {
        let counts = self.table().counts();
        let connections = self.inner.memory.connections.get().map_or(0, IntGauge::get);
        let queued = self.batcher().queued() as u64;
        Load { counts, queued, connections: connections.unsigned_abs() }
    }
}
