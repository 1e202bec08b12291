//! Changes policies and bindings, one change at a time.
//!
//! A change takes effect with its last write. If the client leaves before the first write, nothing
//! is written. Only a failure of the node leaves chunks behind, and the next change deletes them.

use super::PolicyStore;
use super::lane::on_own_thread;
use leasehold_convert::ApiError;
use leasehold_node::{AtRevision, CatalogAudit, Operator};
use leasehold_policy_host::{Author, Catalog, Change, Policies, Rank};
use std::sync::Arc;

/// A change, and the target of its audit record.
type Ruled<T> = Result<(Change<T>, String), ApiError>;

impl PolicyStore {
    /// Audits a change that was refused for its content. A node that is in trouble has refused nothing.
    pub async fn audited<T>(
        &self,
        (operator, _): (Operator, Rank),
        action: &'static str,
        name: &str,
        result: Result<T, ApiError>,
    ) -> Result<T, ApiError> {
        if let Err(error) = &result
            && matches!(error.problem.status, 400 | 403 | 409 | 412 | 422)
        {
            let target = format!("{name} ({:.400})", error.problem.detail).into();
            // The refusal stands without its record.
            let _ = self
                .node
                .note_refused_change(CatalogAudit { operator, action: action.into(), target })
                .await;
        }
        result
    }

    /// Applies `rule` to the newest catalog and writes its change. The rule may block.
    pub async fn change<T: Send + 'static>(
        self: &Arc<Self>,
        by: (Operator, Rank),
        (action, name): (&'static str, String),
        rule: impl FnOnce(&Catalog, &Policies, &Author) -> Ruled<T> + Send + 'static,
    ) -> Result<AtRevision<T>, ApiError> {
        let changed = self.try_change(by.clone(), action, rule).await;
        self.audited(by, action, &name, changed).await
    }

    async fn try_change<T: Send + 'static>(
        self: &Arc<Self>,
        (operator, rank): (Operator, Rank),
        action: &'static str,
        rule: impl FnOnce(&Catalog, &Policies, &Author) -> Ruled<T> + Send + 'static,
    ) -> Result<AtRevision<T>, ApiError> {
        let lock = self.node.lock_catalog().await?;
        let AtRevision { value: catalog, mut revision } = self.read().await?;
        let version = catalog.version();
        let author =
            Author { name: operator.by.to_string(), rank, now_ms: self.node.wall_clock_ms() };
        let host = Arc::clone(self);
        // The lock stays with the work, also if the client leaves.
        let work = move || (rule(&catalog, &host.engine, &author), lock);
        let (ruled, lock) = on_own_thread(work).await?;
        let (Change { value, prepare, commit }, target) = ruled?;
        if !commit.is_empty() {
            let audit = CatalogAudit { operator, action: action.into(), target: target.into() };
            revision = lock.write(version, prepare, commit, Some(audit)).await?;
            // The change is made, whatever happens here. Each reader syncs for itself.
            let _ = self.sync().await;
        }
        Ok(AtRevision { value, revision })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Alone, ready_for_policies};

    const CHUNKS: usize = 20;

    /// Writes chunks and then the key `name`. Returns how many keys there are after the change.
    async fn store(alone: &Alone, name: &'static str) -> usize {
        let by = leasehold_core::Principal::anonymous();
        let operator =
            (Operator { by, source: "unknown".into(), reason: "a test".into() }, Rank::Admin);
        let changed = alone.store.change(operator, ("store", name.into()), move |_, _, _| {
            let put = |key: &str| vec![(key.into(), Some(Arc::from([0])))];
            let prepare = (0..CHUNKS).map(|n| put(&format!("{name}/{n}"))).collect();
            Ok((Change { value: (), prepare, commit: put(name) }, name.to_owned()))
        });
        changed.await.expect("no change is in the way of another");
        alone.node.catalog().iter().count()
    }

    #[tokio::test]
    async fn an_abandoned_change_is_completed_before_the_next_begins() {
        let alone = ready_for_policies().await;
        let node = &alone.node;
        tokio::select! {
            biased;
            _ = node.catalog_changed(0) => {}
            _ = store(&alone, "first") => panic!("it ended before its first write"),
        }
        assert!(node.catalog().get("first").is_none(), "it was abandoned half-way");
        assert_eq!(store(&alone, "second").await, 2 * (CHUNKS + 1));
        node.shutdown().await;
    }
}
