//! That a cluster requires authentication is a fact of the cluster. The leader records it once all
//! members do, and only an admin takes it back.

use crate::Access;
use crate::caller::Caller;
use crate::credentials::{FIRST_ISSUER_KEY, REOPENED_KEY};
use crate::tls::now_ms;
use leasehold_convert::ApiError;
use leasehold_node::{AUTH_REQUIRED_KEY, CatalogAudit, Operator, Topic};
use leasehold_wire::api::{AuthMode, ClusterAccess, MemberAccess};
use std::sync::Arc;
use std::time::Duration;

/// The members are asked only while the cluster may be about to require authentication.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// The time that an admin has to restart a first member with another `--auth`.
const REOPENED_FOR_MS: u64 = 3_600_000;

impl Access {
    /// Lets the members be restarted with anonymous access. Returns the revision.
    pub async fn reopen(&self, caller: &Caller, reason: Arc<str>) -> Result<u64, ApiError> {
        let operator = caller.operator(reason);
        let writes = vec![
            (AUTH_REQUIRED_KEY.to_owned(), None),
            (REOPENED_KEY.to_owned(), Some(now_ms().to_string().into_bytes())),
        ];
        let audit = audit(operator, "reopen_cluster");
        let (revision, _) = self.change(caller, Some(audit), |_| Ok(writes)).await?;
        // A member may run with another flag already.
        let _ = self.require_auth_if_due().await;
        Ok(revision)
    }

    /// The mode of each member, and of the cluster. It works without a leader.
    pub async fn of_cluster(&self) -> ClusterAccess {
        let members = self.members().await.into_iter().flatten().collect();
        ClusterAccess::new(self.credentials().requires_auth, members)
    }

    /// `None` for a member that is silent.
    async fn members(&self) -> Vec<Option<MemberAccess>> {
        let reports = self.node.reports(Topic::Auth, Vec::new()).await;
        reports.into_iter().map(|(_, bytes)| serde_json::from_slice(&bytes?).ok()).collect()
    }

    /// Keeps the facts on record while this node leads. It never returns.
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

    /// Records that the cluster requires authentication, once all members do.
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
        // From then on it comes to require authentication like any other cluster.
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
            let is_unchanged = !now.requires_auth && now.reopened_ms == seen.reopened_ms;
            Ok(if is_unchanged { writes } else { Vec::new() })
        })
        .await
        .map(drop)
    }

    /// A later change of `--jwt-issuer` must not hand the credentials of release 0.3.0 to another issuer.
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
