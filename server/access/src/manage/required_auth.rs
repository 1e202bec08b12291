//! Records in the replicated catalog that the cluster requires authentication.
//!
//! Without that record, one member that is restarted without `--auth required` would let anonymous
//! callers do everything. The leader writes the record once all members run with `--auth required`.
//! From then on every member requires credentials, whatever its own flag says.
//!
//! An admin removes the record with `cluster reopen`. At that moment all members may still have the
//! flag, so the leader would write the record again at once. A second key therefore holds the time
//! of the reopening, and keeps the leader from doing so for an hour, or until a member has been
//! seen in another mode.

use crate::Access;
use crate::caller::Caller;
use crate::credentials::{FIRST_ISSUER_KEY, REOPENED_KEY};
use crate::tls::now_ms;
use leasehold_convert::ApiError;
use leasehold_node::{AUTH_REQUIRED_KEY, CatalogAudit, Operator, Topic};
use leasehold_wire::api::{AuthMode, ClusterAccess, MemberAccess};
use std::sync::Arc;
use std::time::Duration;

/// How often the leader checks whether it has something to record. Most checks are local: it asks
/// the members only if it has `--auth required` without the record, or after a reopening.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// How long an admin has after `cluster reopen` to restart a member with another `--auth`.
const REOPENED_FOR_MS: u64 = 3_600_000;

impl Access {
    /// Removes the record that the cluster requires authentication, so that its members can be
    /// restarted with anonymous access. Returns the revision of the change.
    pub async fn reopen(&self, caller: &Caller, reason: Arc<str>) -> Result<u64, ApiError> {
        let operator = caller.operator(reason);
        let writes = vec![
            (AUTH_REQUIRED_KEY.to_owned(), None),
            (REOPENED_KEY.to_owned(), Some(now_ms().to_string().into_bytes())),
        ];
        let audit = audit(operator, "reopen_cluster");
        let (revision, _) = self.change(caller, Some(audit), |_| Ok(writes)).await?;
        // A member may already run with another `--auth`, which completes the reopening at once.
        let _ = self.require_auth_if_due().await;
        Ok(revision)
    }

    /// Reports whether the cluster requires authentication, and the `--auth` mode of each member
    /// that answers. It works without a leader.
    pub async fn of_cluster(&self) -> ClusterAccess {
        let members = self.members().await.into_iter().flatten().collect();
        ClusterAccess::new(self.credentials().requires_auth, members)
    }

    /// Asks every member for its `--auth` mode. A member that does not answer yields `None`.
    async fn members(&self) -> Vec<Option<MemberAccess>> {
        let reports = self.node.reports(Topic::Auth, Vec::new()).await;
        reports.into_iter().map(|(_, bytes)| serde_json::from_slice(&bytes?).ok()).collect()
    }

    /// While this node leads, writes the two records that need no request: that the cluster
    /// requires authentication, and the issuer of old JWT credentials. It never returns.
    pub(crate) async fn keep_on_record(&self) {
        loop {
            if self.node.is_leading() {
                // The next round repeats what has failed.
                let _ = self.require_auth_if_due().await;
                let _ = self.record_first_issuer().await;
            }
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }

    /// Records that the cluster requires authentication, if all members run with `--auth required`
    /// and no reopening is in progress. It also ends a reopening once a member runs in another
    /// mode.
    pub async fn require_auth_if_due(&self) -> Result<(), ApiError> {
        let seen = self.credentials();
        let may_change = self.settings.auth == AuthMode::Required || seen.reopened_ms.is_some();
        if seen.requires_auth || !may_change {
            return Ok(());
        }
        let modes: Vec<_> = self.members().await.into_iter().map(|it| Some(it?.auth)).collect();
        let is_reopening =
            seen.reopened_ms.is_some_and(|at| at.abs_diff(now_ms()) < REOPENED_FOR_MS);
        let is_due = !is_reopening && modes.iter().all(|mode| *mode == Some(AuthMode::Required));
        // A member runs in another mode, so the reopening is complete and its key can be deleted.
        // From then on, the record is written again as soon as all members have `--auth required`.
        let has_reopened = seen.reopened_ms.is_some()
            && modes.iter().flatten().any(|mode| *mode != AuthMode::Required);
        if !is_due && !has_reopened {
            return Ok(());
        }
        let operator = Caller::service().operator("all members require credentials".into());
        let audit = is_due.then(|| audit(operator, "close_cluster"));
        let writes = vec![
            (AUTH_REQUIRED_KEY.to_owned(), is_due.then(Vec::new)),
            (REOPENED_KEY.to_owned(), None),
        ];
        self.change(&Caller::service(), audit, |now| {
            // The catalog was not locked while the members were asked. If an admin has reopened the
            // cluster meanwhile, these writes would undo that.
            let is_unchanged = !now.requires_auth && now.reopened_ms == seen.reopened_ms;
            Ok(if is_unchanged { writes } else { Vec::new() })
        })
        .await
        .map(drop)
    }

    /// Records the present `--jwt-issuer` as the issuer of the JWT credentials that name none, such
    /// as those that release 0.3.0 stored. Otherwise a later change of that flag would let another
    /// issuer's JWTs use these credentials.
    async fn record_first_issuer(&self) -> Result<(), ApiError> {
        if !self.credentials().needs_first_issuer {
            return Ok(());
        }
        let Some(url) = self.settings.jwt_issuer() else { return Ok(()) };
        let writes = vec![(FIRST_ISSUER_KEY.to_owned(), Some(url.into()))];
        self.change(&Caller::service(), None, |now| {
            Ok(if now.needs_first_issuer { writes } else { Vec::new() })
        })
        .await?;
        tracing::info!(
            issuer = url,
            "credentials without an issuer were assigned to this JWT issuer"
        );
        Ok(())
    }
}

fn audit(operator: Operator, action: &str) -> CatalogAudit {
    CatalogAudit { operator, action: action.into(), target: "the cluster".into() }
}
