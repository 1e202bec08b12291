//! Writes changes of policies and of *bindings*, which apply a policy to a pattern of locks, to the
//! replicated *catalog*, one change at a time.
//!
//! The caller gives a *rule*: a function that computes the change from the current catalog. The
//! catalog is locked from reading it until the change is written, and each change gets an audit
//! record.
//!
//! An emergency change, such as a rollback, a binding that blocks all acquires, or the revocation
//! of a credential, must never wait long for that lock. So nothing is compiled and no policy is
//! called while the catalog is locked. An uploaded file is written in chunks, and lets other
//! changes go first between two chunks.
//!
//! A change takes effect with its last write. If the client disconnects before the first write,
//! nothing is written. An upload that ends early leaves chunks behind, and the next upload deletes
//! them.

use super::PolicyStore;
use super::work_queue::on_own_thread;
use leasehold_convert::ApiError;
use leasehold_node::{AtRevision, CatalogAudit, CatalogLock, Failure, Operator};
use leasehold_policy_host::{Author, Catalog, Change, Policies, Rank};
use leasehold_wire::api::{Binding, BindingMode, BindingRevision, Tier};
use std::sync::Arc;

/// The result of a rule: the change, and the text that its audit record names as the target.
type Ruled<T> = Result<(Change<T>, String), ApiError>;

/// A change that is ready to be written.
struct Decided<T> {
    lock: CatalogLock,
    /// The version of the catalog from which the change was computed.
    version: AtRevision<u64>,
    change: Change<T>,
    audit: CatalogAudit,
}

impl PolicyStore {
    /// Passes `result` on, and writes an audit record if it is a refusal of the change itself. A
    /// failure of the node, such as a missing leader, is not audited.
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
            // The client gets the refusal even if its audit record cannot be written.
            let _ = self
                .node
                .note_refused_change(CatalogAudit { operator, action: action.into(), target })
                .await;
        }
        result
    }

    /// Applies `rule` to the newest catalog, and writes the change that it returns. The rule must
    /// be quick, because it runs while the catalog is locked.
    pub async fn change<T: Send + 'static>(
        self: &Arc<Self>,
        by: (Operator, Rank),
        (action, name): (&'static str, String),
        rule: impl FnOnce(&Catalog, &Author) -> Ruled<T> + Send + 'static,
    ) -> Result<AtRevision<T>, ApiError> {
        let changed = self.try_change(&by, action, rule).await;
        self.audited(by, action, &name, changed).await
    }

    /// As [`Self::change`], for a new revision of a binding, whose settings its policy must accept.
    ///
    /// The policy checks the settings before the catalog is locked, so `rule` runs twice: once for
    /// a draft to check, and once for the change. The change fails if the two runs differ in the
    /// binding's mode or in the policy's file, because the check then says nothing about it.
    pub async fn bind(
        self: &Arc<Self>,
        by: (Operator, Rank),
        (action, name): (&'static str, String),
        rule: impl FnOnce(&Catalog, &Author) -> Ruled<Binding> + Clone + Send + 'static,
    ) -> Result<AtRevision<Binding>, ApiError> {
        let changed = async {
            let checked = self.check(self.author(&by), rule.clone()).await?;
            let if_checked = move |catalog: &Catalog, author: &Author| {
                let (change, target) = rule(catalog, author)?;
                if Checked::of(catalog, &change.value.current) != checked {
                    return Err(Failure::CatalogChanged.into());
                }
                Ok((change, target))
            };
            self.try_change(&by, action, if_checked).await
        };
        let changed = changed.await;
        self.audited(by, action, &name, changed).await
    }

    /// As [`Self::change`], for the upload of a policy's file. If another change is waiting between
    /// two chunks, the upload lets it go first, and then applies `rule` again to continue.
    /// `settings` describes the result for the audit record.
    pub async fn upload<T: Send + 'static>(
        self: &Arc<Self>,
        by: (Operator, Rank),
        (action, name): (&'static str, String),
        settings: fn(&T) -> serde_json::Value,
        rule: impl FnOnce(&Catalog, &Author) -> Ruled<T> + Clone + Send + 'static,
    ) -> Result<AtRevision<T>, ApiError> {
        let changed = async {
            let _storing = self.storing.lock().await;
            // The loop ends, because each pass stores at least one more chunk.
            loop {
                let Decided { lock, version, change, mut audit } =
                    self.decide(&by, action, rule.clone()).await?;
                let Change { value, prepare, commit } = change;
                // `prepare` stores and deletes chunks, and `commit` is the last write, which makes
                // the change. If that is empty, there is nothing to change.
                if commit.is_empty() {
                    return Ok(AtRevision { value, revision: version.revision });
                }
                audit.operator = audit.operator.with_settings(&settings(&value));
                let written = lock.write_or_give_way(version.value, prepare, commit, Some(audit));
                if let Some(revision) = written.await? {
                    return Ok(self.written(value, revision).await);
                }
            }
        };
        let changed = changed.await;
        self.audited(by, action, &name, changed).await
    }

    /// Computes a draft of the new revision without locking the catalog, and asks its policy
    /// whether it accepts the settings. Returns what the check has depended on.
    async fn check(
        self: &Arc<Self>,
        author: Author,
        rule: impl FnOnce(&Catalog, &Author) -> Ruled<Binding> + Send + 'static,
    ) -> Result<Checked, ApiError> {
        let catalog = self.read().await?.value;
        let read = Arc::clone(&catalog);
        let (draft, _) = self.checks.enter().await?.run(move || rule(&read, &author)).await??;
        let new = draft.value.current;
        let checked = Checked::of(&catalog, &new);
        if !self.engine.must_check(&new) {
            return Ok(checked);
        }
        let compiled = self.engine.version_compiled(&new.policy, new.version);
        // If this times out, `check_settings` below reports that the policy is still compiling.
        let _ = tokio::time::timeout(Policies::COMPILE_WAIT, compiled).await;
        let stored = catalog.policy_version(&new.policy, Some(new.version));
        let is_large = stored.is_ok_and(|version| version.tier == Tier::Large);
        let queue = if is_large { &self.large_checks } else { &self.checks };
        let host = Arc::clone(self);
        queue.enter().await?.run(move || host.engine.check_settings(&new)).await??;
        Ok(checked)
    }

    async fn try_change<T: Send + 'static>(
        self: &Arc<Self>,
        by: &(Operator, Rank),
        action: &'static str,
        rule: impl FnOnce(&Catalog, &Author) -> Ruled<T> + Send + 'static,
    ) -> Result<AtRevision<T>, ApiError> {
        let Decided { lock, version, change, audit } = self.decide(by, action, rule).await?;
        let Change { value, prepare, commit } = change;
        if commit.is_empty() {
            return Ok(AtRevision { value, revision: version.revision });
        }
        let revision = lock.write(version.value, prepare, commit, Some(audit)).await?;
        Ok(self.written(value, revision).await)
    }

    /// Locks the catalog, and computes the change by applying `rule` on another thread.
    async fn decide<T: Send + 'static>(
        self: &Arc<Self>,
        by: &(Operator, Rank),
        action: &'static str,
        rule: impl FnOnce(&Catalog, &Author) -> Ruled<T> + Send + 'static,
    ) -> Result<Decided<T>, ApiError> {
        let lock = self.node.lock_catalog().await?;
        let AtRevision { value: catalog, revision } = self.read().await?;
        let version = AtRevision { value: catalog.version(), revision };
        let author = self.author(by);
        // The lock moves to the thread, so it stays held until the rule has finished, even if the
        // client disconnects and this future is dropped.
        let read = Arc::clone(&catalog);
        let (ruled, lock) = on_own_thread(move || (rule(&read, &author), lock)).await?;
        let (change, target) = ruled?;
        let lock = lock.rebinding(catalog.rebound_by(&change.commit));
        let audit =
            CatalogAudit { operator: by.0.clone(), action: action.into(), target: target.into() };
        Ok(Decided { lock, version, change, audit })
    }

    /// Lets this node's policy engine read a change that has been written, and returns its result.
    async fn written<T>(self: &Arc<Self>, value: T, revision: u64) -> AtRevision<T> {
        // The change is committed, so a failure here must not fail the request. Whoever needs the
        // policies next will sync again.
        let _ = self.sync().await;
        AtRevision { value, revision }
    }

    fn author(&self, (operator, rank): &(Operator, Rank)) -> Author {
        Author { name: operator.by.to_string(), rank: *rank, now_ms: self.node.wall_clock_ms() }
    }
}

/// The parts of a new revision that come from the catalog, and on which its check depends.
#[derive(PartialEq, Eq)]
struct Checked {
    mode: BindingMode,
    /// The digest of the policy's file. The version number is not enough, because an upload can
    /// take the number of a built-in policy that is not stored yet.
    file: Option<String>,
}

impl Checked {
    fn of(catalog: &Catalog, new: &BindingRevision) -> Self {
        let versions = catalog.policy(&new.policy).map(|it| it.versions).unwrap_or_default();
        let bound = versions.into_iter().find(|it| it.version == new.version);
        Self { mode: new.mode, file: bound.map(|version| version.sha256) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{Alone, admin, ready_for_policies};

    const CHUNKS: usize = 20;

    /// Writes chunks and then the key `name`. Returns how many keys there are after the change.
    async fn store(alone: &Alone, name: &'static str) -> usize {
        let changed = alone.store.change(admin(), ("store", name.into()), move |_, _| {
            let put = |key: &str| vec![(key.into(), Some(Arc::from([0])))];
            let prepare = (0..CHUNKS).map(|n| put(&format!("{name}/{n}"))).collect();
            Ok((Change { value: (), prepare, commit: put(name) }, name.to_owned()))
        });
        changed.await.expect("no change is in the way of another");
        alone.node.catalog().iter().count()
    }

    #[tokio::test]
    async fn an_upload_gives_way_to_another_change_and_is_whole_in_the_end() {
        let alone = ready_for_policies().await;
        let file: Arc<[u8]> = (0..2_u32 << 20).map(|number| (number % 251) as u8).collect();
        let sent = Arc::clone(&file);
        let (named, settings) = (("upload", "p".into()), |_: &_| serde_json::json!({}));
        let upload = alone.store.upload(admin(), named, settings, move |catalog, author| {
            Ok((catalog.upload("p", &sent, &Default::default(), author)?, "p".to_owned()))
        });
        let urgent = async {
            alone.node.catalog_changed(0).await;
            alone
                .store
                .change(admin(), ("look", "p".into()), |catalog, _| {
                    let commit = vec![("urgent".into(), Some(Arc::from([0])))];
                    let is_first = catalog.policy("p").is_err();
                    Ok((Change { value: is_first, prepare: Vec::new(), commit }, String::new()))
                })
                .await
        };
        let (uploaded, is_first) = tokio::join!(upload, urgent);
        assert!(is_first.expect("it is written").value);
        uploaded.expect("it goes on");
        assert!(alone.store.engine.catalog().file("p", 1).expect("it is stored") == *file);
        alone.node.shutdown().await;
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
