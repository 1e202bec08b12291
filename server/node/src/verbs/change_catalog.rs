//! Changes the catalog, the replicated map that stores policies, bindings and credentials.
//!
//! All keys of the catalog share one version, and a write fails if that version has changed. Two
//! concurrent changes would therefore make each other fail, so each takes the [`CatalogLock`]
//! first.
//!
//! A change may be too large for one log entry, as the upload of a policy is. It then consists of
//! *prepare* writes, which store its chunks, and a final *commit* write, which puts it into effect
//! and is audited.

use crate::answer::{CATALOG_WAITERS_MAX, Call, Failure};
use crate::node::Node;
use crate::runtime;
use crate::verbs::catalog::CatalogAudit;
use leasehold_core::outcome::Refusal;
use std::sync::Arc;
use tokio::sync::{OwnedMutexGuard, oneshot};

/// Keys with their new values. `None` removes a key.
pub type CatalogWrites = Vec<(Arc<str>, Option<Arc<[u8]>>)>;

/// The exclusive right to change the catalog. It is a mutex in this process, and does not bind
/// another leader.
#[derive(Debug)]
pub struct CatalogLock {
    node: Node,
    /// The name prefixes of the locks on which the change alters the enforced policies.
    rebinds: Vec<Arc<str>>,
    _guard: OwnedMutexGuard<()>,
}

/// Whether waiting changes may interrupt a change between two of its writes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Others {
    Wait,
    GoFirst,
}

impl Node {
    /// Waits until the earlier changes are done. Fails at once if too many are waiting.
    pub async fn lock_catalog(&self) -> Result<CatalogLock, Failure> {
        let leader = &self.inner.leader;
        let _waiting = leader.catalog_waiters.try_acquire().map_err(|_| Failure::CatalogBusy)?;
        let guard = Arc::clone(&leader.catalog_lock).lock_owned().await;
        Ok(CatalogLock { node: self.clone(), rebinds: Vec::new(), _guard: guard })
    }
}

impl CatalogLock {
    /// Notes that the change alters the enforced policies of the locks whose names have these
    /// prefixes. The policies' earlier verdicts on those locks become outdated, so their waiters
    /// are evaluated again.
    #[must_use]
    pub fn rebinding(self, prefixes: Vec<Arc<str>>) -> Self {
        Self { rebinds: prefixes, ..self }
    }

    /// Commits each write of `prepare` and then `commit`, if the catalog is still at `version`.
    /// Returns the revision of the last write. The change is completed even if the future is
    /// dropped.
    pub async fn write(
        self,
        version: u64,
        prepare: Vec<CatalogWrites>,
        commit: CatalogWrites,
        audit: Option<CatalogAudit>,
    ) -> Result<u64, Failure> {
        let written = self.write_detached(version, prepare, commit, audit, Others::Wait).await?;
        written.ok_or(Failure::UNKNOWN)
    }

    /// As [`Self::write`], but if another change is waiting after a write of `prepare`, it stops
    /// and returns `None`. So a long upload does not hold up an urgent change. The caller then
    /// takes the lock again, and continues.
    pub async fn write_or_give_way(
        self,
        version: u64,
        prepare: Vec<CatalogWrites>,
        commit: CatalogWrites,
        audit: Option<CatalogAudit>,
    ) -> Result<Option<u64>, Failure> {
        self.write_detached(version, prepare, commit, audit, Others::GoFirst).await
    }

    /// Runs the writes in a task of its own, so that a client's hang-up neither stops the change
    /// half way nor releases the lock early.
    async fn write_detached(
        self,
        version: u64,
        prepare: Vec<CatalogWrites>,
        commit: CatalogWrites,
        audit: Option<CatalogAudit>,
        others: Others,
    ) -> Result<Option<u64>, Failure> {
        let (send, written) = oneshot::channel();
        runtime::spawn(async move {
            let written = self.write_in_steps(version, prepare, commit, audit, others).await;
            drop(self);
            // Sending fails only if the client is gone.
            let _ = send.send(written);
        });
        match written.await.unwrap_or(Err(Failure::UNKNOWN)) {
            // The client did not ask for this version, so do not report a failed precondition. The
            // version differs only after a change by another leader, or after one whose outcome was
            // unknown.
            Err(Failure::Refused(Refusal::VersionDiffers { .. })) => Err(Failure::CatalogChanged),
            written => written,
        }
    }

    async fn write_in_steps(
        &self,
        mut version: u64,
        prepare: Vec<CatalogWrites>,
        commit: CatalogWrites,
        audit: Option<CatalogAudit>,
        others: Others,
    ) -> Result<Option<u64>, Failure> {
        let waiters = &self.node.inner.leader.catalog_waiters;
        for writes in prepare {
            version = self.node.write_catalog(Call::now(), version, writes, None).await?.value;
            let is_awaited = waiters.available_permits() < CATALOG_WAITERS_MAX;
            if is_awaited && others == Others::GoFirst {
                return Ok(None);
            }
        }
        let written =
            self.node.write_and_rebind(Call::now(), version, commit, audit, self.rebinds.clone());
        Ok(Some(written.await?.revision))
    }
}
