//! Changes to access control: credentials, sign-outs, and whether the cluster requires
//! authentication.
//!
//! Each change is a write to the *catalog*, the cluster's replicated map from keys to bytes, and
//! goes through `Access::change`. That function locks the catalog, checks the caller again, and
//! writes. It then waits briefly for the other members to apply the write, so that a new credential
//! normally works at every node, and a revoked one at none, once the response is sent.

mod create_and_revoke;
mod required_auth;
mod sign_out;
mod validate;

use crate::Access;
use crate::caller::{Basis, Caller, Denied, unauthenticated};
use crate::credentials::Credentials;
use crate::tls::now_ms;
use leasehold_convert::ApiError;
use leasehold_node::{CatalogAudit, Topic};
use leasehold_wire::api::{AuthMode, Credential};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a change waits for members that are reachable but have not applied it yet.
const SETTLED_WITHIN: Duration = Duration::from_secs(2);

/// Keys of the catalog with their new values. `None` removes a key.
type Writes = Vec<(String, Option<Vec<u8>>)>;

/// The result of a change.
#[derive(Debug)]
#[non_exhaustive]
pub struct Changed<T> {
    /// The body of the response.
    pub value: T,
    /// The revision of the change.
    pub revision: u64,
    /// Warnings about effects that the caller may not have intended.
    pub warnings: Vec<String>,
}

/// The replicated credentials in one version of the catalog.
#[derive(Debug)]
pub struct StoredCredentials(Arc<Credentials>);

impl StoredCredentials {
    /// The version of the catalog.
    pub fn version(&self) -> u64 {
        self.0.version
    }

    /// Each credential with the caller that it stands for, in the order of their ids.
    pub fn all(&self) -> impl ExactSizeIterator<Item = &(Credential, Caller)> {
        self.0.by_id.values()
    }

    /// The credentials that have not expired, each with its caller.
    pub fn live(&self) -> impl Iterator<Item = &(Credential, Caller)> {
        let now = now_ms();
        self.all().filter(move |(_, caller)| caller.until_ms.is_none_or(|end| end > now))
    }
}

impl Access {
    /// The credentials that this node has applied.
    pub fn stored_credentials(&self) -> StoredCredentials {
        StoredCredentials(self.credentials())
    }

    /// Returns the id of the caller's credential, or a 401 for an anonymous caller.
    ///
    /// Anonymous callers are admins while authentication is not required. Without this check, one
    /// could create a credential that would still work after authentication is turned on.
    pub fn own_credential<'a>(&self, caller: &'a Caller) -> Result<&'a str, Denied> {
        caller.credential().ok_or_else(|| {
        let detail = match self.mode() {
            AuthMode::Off => "this node checks no credentials: start it with --auth required or --auth transitional",
            _ => "this request needs a credential, such as the secret in the node's \
                --admin-credential-file",
        };
        unauthenticated("missing", detail)
    })
    }

    /// Refuses a caller whose credential was revoked, or got another role or scope, after its
    /// request was authenticated. Call this after locking and reading the catalog, so that no
    /// revocation can come between the check and the write.
    pub fn check_still_entitled(&self, caller: &Caller) -> Result<(), Denied> {
        let all = self.credentials();
        if matches!(&caller.basis, Basis::Stored(id) if !all.by_id.contains_key(id)) {
            return Err(unauthenticated("unknown", "the credential is revoked"));
        }
        match caller.credential().and_then(|id| all.by_id.get(id)) {
            Some((_, now)) => now.has_rights_of(caller),
            None => Ok(()),
        }
    }

    /// Locks the catalog, calls `rule` with the newest credentials, and commits the writes that it
    /// returns. Then it waits for the other members to apply them.
    ///
    /// Returns the revision, and the ids of the members that have not confirmed the change.
    async fn change(
        &self,
        caller: &Caller,
        audit: Option<CatalogAudit>,
        rule: impl FnOnce(&Credentials) -> Result<Writes, ApiError>,
    ) -> Result<(u64, Vec<u64>), ApiError> {
        let lock = self.node.lock_catalog().await?;
        let mut revision = self.node.read_catalog().await?.revision;
        let all = self.credentials();
        self.check_still_entitled(caller)?;
        let writes: Vec<_> = rule(&all)?
            .into_iter()
            .map(|(key, value)| (key.into(), value.map(Into::into)))
            .collect();
        if writes.is_empty() {
            // Unlock now, so that other changes are not blocked while this one waits for the
            // members.
            drop(lock);
        } else {
            revision = lock.write(all.version, Vec::new(), writes, audit).await?;
        }
        Ok((revision, self.members_behind().await))
    }

    /// Waits until every reachable member has this node's version of the catalog, or until
    /// `SETTLED_WITHIN` has passed. Returns the members that are still behind or did not answer.
    async fn members_behind(&self) -> Vec<u64> {
        let version = self.node.catalog_version();
        let began = Instant::now();
        loop {
            let reports = self.node.reports(Topic::Catalog, Vec::new()).await.into_iter();
            let versions = reports.map(|(id, bytes)| {
                (id, bytes.and_then(|it| serde_json::from_slice::<u64>(&it).ok()))
            });
            let behind: Vec<_> = versions.filter(|(_, theirs)| *theirs < Some(version)).collect();
            if behind.iter().all(|(_, theirs)| theirs.is_none()) || began.elapsed() > SETTLED_WITHIN
            {
                return behind.into_iter().map(|(id, _)| id).collect();
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}
