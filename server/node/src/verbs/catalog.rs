//! Reads the catalog, and commits single writes to it.
//!
//! The *catalog* is a replicated map from keys to bytes, in which higher layers store policies,
//! bindings and credentials. It has one version for all keys, and a write takes effect only if that
//! version is still the expected one. `change_catalog` builds on this for changes that need several
//! writes.

use crate::answer::{AtRevision, Call, Failure};
use crate::leader::propose::Class;
use crate::node::Node;
use crate::verbs::administer::Operator;
use futures_util::future::BoxFuture;
use leasehold_core::catalog::Value;
use leasehold_core::command::{self, WriteCatalog};
use leasehold_core::{Catalog, Command};
use std::sync::Arc;

/// Describes a write of the catalog for the audit log and for watchers.
#[derive(Debug, Clone)]
pub struct CatalogAudit {
    /// Who writes, and why.
    pub operator: Operator,
    /// The name of the action in the API.
    pub action: Arc<str>,
    /// What it changes.
    pub target: Arc<str>,
}

/// The prefix of the keys under which the catalog stores credentials.
pub const CREDENTIAL_KEYS: &str = "credential/";
/// While the catalog has this key, every member requires credentials.
pub const AUTH_REQUIRED_KEY: &str = "access/closed";

impl Node {
    /// The version of [`Node::catalog`]; 0 before the first write. It never waits for the table.
    #[must_use]
    pub fn catalog_version(&self) -> u64 {
        self.inner.shared.catalog.borrow().version()
    }

    /// The applied catalog. On the leader it has every acknowledged write.
    #[must_use]
    pub fn catalog(&self) -> Catalog {
        self.inner.shared.catalog.borrow().clone()
    }

    /// Waits for a version other than `seen`. Returns `None` once the node has stopped.
    pub async fn catalog_changed(&self, seen: u64) -> Option<Catalog> {
        let mut catalog = self.inner.shared.catalog.subscribe();
        tokio::select! {
            biased;
            () = self.inner.replica.stopped.wait() => None,
            new = catalog.wait_for(|catalog| catalog.version() != seen) => {
                new.ok().map(|new| new.clone())
            }
        }
    }

    /// The catalog with every write that was acknowledged before this call. Works on any node.
    #[inline(never)]
    pub fn read_catalog(&self) -> BoxFuture<'_, Result<AtRevision<Catalog>, Failure>> {
        Box::pin(async move {
            self.caught_up().await?;
            let table = self.table();
            Ok(AtRevision { value: table.catalog().clone(), revision: table.revision() })
        })
    }

    /// The version of the format in which the cluster writes its log entries.
    #[must_use]
    pub fn command_version(&self) -> u16 {
        self.table().command_version()
    }

    /// Writes the audit record of a refused change, unless the operator has used up the daily limit
    /// on such records.
    pub async fn note_refused_change(&self, audit: CatalogAudit) -> Result<(), Failure> {
        let action = command::Action::RefuseCatalog { action: audit.action, target: audit.target };
        let Some(operator) = self.ration_refusal(audit.operator) else { return Ok(()) };
        self.administer(Call::now(), operator, action).await.map(drop)
    }

    /// Sets keys, or removes those whose value is `None`, if the catalog's version is `expected`.
    /// Returns the new version.
    ///
    /// If `writes` names a key twice, the later value counts. On a full disk, a write that would
    /// enlarge the catalog is refused.
    pub async fn write_catalog(
        &self,
        call: Call,
        expected: u64,
        writes: Vec<(impl Into<Arc<str>>, Option<Arc<[u8]>>)>,
        audit: Option<CatalogAudit>,
    ) -> Result<AtRevision<u64>, Failure> {
        self.write_and_rebind(call, expected, writes, audit, Vec::new()).await
    }

    /// As [`Node::write_catalog`], for a write that changes which policies are enforced on the
    /// locks whose names have these `prefixes`. Earlier verdicts on those locks become outdated, so
    /// their waiters are evaluated again.
    pub(super) async fn write_and_rebind(
        &self,
        call: Call,
        expected: u64,
        writes: Vec<(impl Into<Arc<str>>, Option<Arc<[u8]>>)>,
        audit: Option<CatalogAudit>,
        prefixes: Vec<Arc<str>>,
    ) -> Result<AtRevision<u64>, Failure> {
        self.inner.replica.check_open()?;
        let writes =
            writes.into_iter().map(|(key, new)| (key.into(), new.map(Value::new))).collect();
        let audit = audit.map(|CatalogAudit { operator, action, target }| {
            let Operator { by, source, reason, settings } = operator;
            command::CatalogAudit { by, source, reason, action, target, settings }
        });
        let write = Box::new(WriteCatalog { expected, writes, audit, rebinds: Some(prefixes) });
        // The state machine checks the limits too, but that is too late for an oversized write: no
        // message could carry its log entry to a follower.
        let catalog = self.catalog();
        if catalog.check(&write).map_err(|refusal| self.explain(refusal))? > catalog.bytes() {
            self.check_storage()?;
        }
        // The class `Release` goes ahead of acquires, so that an operator gets through in an
        // overload.
        let entry = self
            .batcher()
            .commit(Class::Release, Command::WriteCatalog(write), call.deadline)
            .await?;
        let revision = self.expect_done("a write of the catalog", entry)?.revision;
        Ok(AtRevision { value: expected.saturating_add(1), revision })
    }
}
