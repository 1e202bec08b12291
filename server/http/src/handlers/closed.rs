//! Being closed is a fact of the cluster. The leader records it, and only an admin takes it back.

use super::credentials::{change, own_credential};
use crate::access::credentials::{FIRST_ISSUER_KEY, REOPENED_KEY};
use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::caller::{Basis, Caller, Identity};
use crate::request::Request;
use crate::tls::now_ms;
use leasehold_convert::ApiError;
use leasehold_core::Principal;
use leasehold_node::{CLOSED_KEY, CatalogAudit, Operator, Topic};
use leasehold_wire::api::{AuthMode, ClusterAccess, MemberAccess};
use std::time::Duration;

/// The members are asked only while the cluster may be about to close.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// The time that an admin has to restart a first member with another `--auth`.
const REOPENED_FOR_MS: u64 = 3_600_000;

/// `POST /v1/cluster/reopen`
pub(crate) async fn reopen(app: &App, request: &Request<'_>) -> Answered {
    own_credential(app, &request.caller)?;
    let shape: leasehold_wire::api::Reopen<'_> = leasehold_wire::api::parse(&request.body)?;
    let operator = request.caller.operator(leasehold_convert::from_wire::reason(&shape.reason)?);
    let writes = vec![
        (CLOSED_KEY.to_owned(), None),
        (REOPENED_KEY.to_owned(), Some(now_ms().to_string().into_bytes())),
    ];
    let audit = audit(operator, "reopen_cluster");
    let (revision, _) = change(app, &request.caller, Some(audit), |_| Ok(writes)).await?;
    // A member may run with another flag already.
    let _ = close_if_due(app).await;
    Ok(Answer::json(&describe(app).await).at(revision).no_store())
}

/// It works without a leader.
pub(crate) async fn describe(app: &App) -> ClusterAccess {
    let members = members(app).await.into_iter().flatten().collect();
    ClusterAccess::new(app.access.credentials().is_closed, members)
}

/// `None` for a member that is silent, or of release 0.3.0.
async fn members(app: &App) -> Vec<Option<MemberAccess>> {
    let reports = app.node.reports(Topic::Auth, Vec::new()).await;
    reports.into_iter().map(|(_, bytes)| serde_json::from_slice(&bytes?).ok()).collect()
}

/// Keeps the facts on record while this node leads. It never returns.
pub(crate) async fn keep_on_record(app: &App) {
    loop {
        if app.node.is_leading() {
            // The next round repeats what has failed.
            let _ = close_if_due(app).await;
            let _ = record_first_issuer(app).await;
        }
        tokio::time::sleep(CHECK_EVERY).await;
    }
}

/// Closes the cluster once all members require credentials.
pub(crate) async fn close_if_due(app: &App) -> Result<(), ApiError> {
    let seen = app.access.credentials();
    let may_change = app.settings.access.auth == AuthMode::Required || seen.reopened_ms.is_some();
    if seen.is_closed || !may_change || app.access.check_level().is_err() {
        return Ok(());
    }
    let modes: Vec<_> = members(app).await.into_iter().map(|it| Some(it?.auth)).collect();
    let is_reopening = seen.reopened_ms.is_some_and(|at| at.abs_diff(now_ms()) < REOPENED_FOR_MS);
    let is_due = !is_reopening && modes.iter().all(|mode| *mode == Some(AuthMode::Required));
    // From then on the cluster closes like any other.
    let has_reopened = seen.reopened_ms.is_some()
        && modes.iter().flatten().any(|mode| *mode != AuthMode::Required);
    if !is_due && !has_reopened {
        return Ok(());
    }
    let operator = service().operator("all members require credentials".into());
    let audit = is_due.then(|| audit(operator, "close_cluster"));
    let writes =
        vec![(CLOSED_KEY.to_owned(), is_due.then(Vec::new)), (REOPENED_KEY.to_owned(), None)];
    change(app, &service(), audit, |now| {
        let is_unchanged = !now.is_closed && now.reopened_ms == seen.reopened_ms;
        Ok(if is_unchanged { writes } else { Vec::new() })
    })
    .await
    .map(drop)
}

/// A later change of `--jwt-issuer` must not hand the credentials of release 0.3.0 to another issuer.
async fn record_first_issuer(app: &App) -> Result<(), ApiError> {
    let is_due = app.access.credentials().needs_first_issuer;
    let Some(url) = app.settings.access.jwt_issuer().filter(|_| is_due) else { return Ok(()) };
    let writes = vec![(FIRST_ISSUER_KEY.to_owned(), Some(url.into()))];
    change(app, &service(), None, |now| {
        Ok(if now.needs_first_issuer { writes } else { Vec::new() })
    })
    .await?;
    tracing::info!(issuer = url, "credentials without an issuer were assigned to this JWT issuer");
    Ok(())
}

fn service() -> Caller {
    Identity::new(Principal::service(), Basis::Trust).into()
}

fn audit(operator: Operator, action: &str) -> CatalogAudit {
    CatalogAudit { operator, action: action.into(), target: "the cluster".into() }
}
