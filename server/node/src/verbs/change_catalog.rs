//! Changes the catalog, one change at a time. All of its keys share one version.

use crate::answer::{CATALOG_WAITERS_MAX, Call, Failure};
use crate::node::Node;
use crate::runtime;
use crate::verbs::catalog::CatalogAudit;
use leasehold_core::outcome::Refusal;
use std::sync::Arc;
use tokio::sync::{OwnedMutexGuard, oneshot};

/// Keys with their new values. `None` removes a key.
pub type CatalogWrites = Vec<(Arc<str>, Option<Arc<[u8]>>)>;

/// The right to change the catalog, among the requests of this node.
#[derive(Debug)]
pub struct CatalogLock {
    node: Node,
    rebinds: Vec<Arc<str>>,
    _guard: OwnedMutexGuard<()>,
}

/// What the other changes do while one of several commands is written.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Others {
    Wait,
    GoFirst,
}

impl Node {
    /// Waits for the changes before this one. It fails at once if too many are waiting.
    pub async fn lock_catalog(&self) -> Result<CatalogLock, Failure> {
        let leader = &self.inner.leader;
        let _waiting = leader.catalog_waiters.try_acquire().map_err(|_| Failure::CatalogBusy)?;
        let guard = Arc::clone(&leader.catalog_lock).lock_owned().await;
        Ok(CatalogLock { node: self.clone(), rebinds: Vec::new(), _guard: guard })
    }
}

impl CatalogLock {
    /// Says that the change is one of the enforced bindings of the locks with these prefixes.
    #[must_use]
    pub fn rebinding(self, prefixes: Vec<Arc<str>>) -> Self {
        Self { rebinds: prefixes, ..self }
    }

    /// Writes each of `prepare` and then `commit`, if the catalog is still at `version`. Returns the
    /// revision. The change is completed also if the future is dropped.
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

    /// As [`Self::write`], but it stops after any of `prepare` if another change waits. Then it
    /// returns `None`.
    pub async fn write_or_give_way(
        self,
        version: u64,
        prepare: Vec<CatalogWrites>,
        commit: CatalogWrites,
        audit: Option<CatalogAudit>,
    ) -> Result<Option<u64>, Failure> {
        self.write_detached(version, prepare, commit, audit, Others::GoFirst).await
    }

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
            // It fails only if the client is gone.
            let _ = send.send(written);
        });
        match written.await.unwrap_or(Err(Failure::UNKNOWN)) {
            // The version is no precondition of the client's. It differs only after another leader's
            // change, or after one whose outcome was unknown.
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
