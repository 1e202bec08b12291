//! `GET /v1/whoami`, `GET /v1/access`, and the sessions of the dashboard.

use super::credentials::{Writes, change, own_credential};
use crate::access::credentials::{Credentials, SIGN_OUT_KEYS, person_keys};
use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::caller::{Caller, quoted};
use crate::request::Request;
use leasehold_convert::ApiError;
use leasehold_core::Principal;
use leasehold_node::{CatalogAudit, Topic};
use leasehold_wire::api::{self, Time};
use std::cmp::Reverse;
use std::sync::Arc;

/// As many as fit into one value of the catalog.
const SIGN_OUTS_MAX: usize = 3_500;
/// A sign-out is kept this much longer than any session, for nodes whose clocks or settings differ.
const SIGN_OUT_MARGIN_MS: u64 = 86_400_000;

/// `GET /v1/whoami`
pub(crate) async fn whoami(app: &App, request: &Request<'_>) -> Answered {
    request.query()?;
    Ok(describe(app, &request.caller))
}

fn describe(app: &App, caller: &Caller) -> Answer {
    let settings = &app.access.settings;
    let scopes: Vec<_> = caller.scope.parts().map(str::to_owned).collect();
    let more = caller.read_scope.parts().map(str::to_owned).filter(|it| !scopes.contains(it));
    let mut shape = api::Caller::new(caller.principal.to_string(), caller.role, app.access.mode());
    shape.read_scopes = more.collect();
    shape.scopes = scopes;
    shape.credential = caller.credential().map(str::to_owned);
    shape.expires_at = caller.until_ms.map(Time);
    shape.open = app.access.is_open();
    shape.cluster_name.clone_from(&settings.cluster_name);
    if let Some((credential, _)) =
        app.access.credentials().by_id.get(caller.credential().unwrap_or_default())
    {
        shape.issuer.clone_from(&credential.issuer);
        shape.claims.clone_from(&credential.claims);
    }
    Answer::json(&shape).no_store()
}

/// `POST /v1/sign-in`
pub(crate) async fn sign_in(app: &App, request: &Request<'_>) -> Answered {
    own_credential(app, &request.caller)?;
    let is_secure = app.access.is_https(&request.head.headers);
    let cookie = app.access.begin_session(&request.caller, is_secure);
    Ok(describe(app, &request.caller).with_cookie(Some(cookie)))
}

/// `POST /v1/sign-out`. It ends all sessions of the caller, so a copy of the cookie is void too.
pub(crate) async fn sign_out(app: &App, request: &Request<'_>) -> Answered {
    let id = own_credential(app, &request.caller)?;
    // One at a time, with pauses: a viewer must not keep the catalog from an admin.
    let mut next = app.access.next_sign_out.lock().await;
    tokio::time::sleep_until(*next).await;
    *next = tokio::time::Instant::now() + std::time::Duration::from_millis(100);
    change(app, &request.caller, None, |all| {
        if all.is_rule(id) {
            return sign_out_person(app, all, &request.caller.principal);
        }
        let count = all.sign_outs(&request.caller).saturating_add(1).to_string();
        Ok(vec![(format!("{SIGN_OUT_KEYS}{id}"), Some(count.into_bytes()))])
    })
    .await?;
    Ok(describe(app, &request.caller).with_cookie(Some(app.access.drop_cookie())))
}

/// `DELETE /v1/sessions`
pub(crate) async fn end_sessions(app: &App, request: &Request<'_>) -> Answered {
    own_credential(app, &request.caller)?;
    let query = request.query()?;
    let name = query.required("principal")?;
    let (operator, _) = super::policies::operator(request)?;
    let audit =
        CatalogAudit { operator, action: "sign_out_of_credential".into(), target: name.into() };
    let changed = change(app, &request.caller, Some(audit), |all| {
        let of_rules = name.split_once(':').map(|(issuer, _)| format!("{issuer}:*"));
        let has_rule = all.by_id.values().any(|(it, _)| Some(&it.principal) == of_rules.as_ref());
        let principal = Principal::parse(name).ok().filter(|_| has_rule).ok_or_else(|| {
            let detail = format!("no claim rule matches the principal {}: write it as in the audit log, like `sso:lead@example.com`", quoted(name));
            api::Problem::new(404, api::Code::NotFound, detail)
        })?;
        sign_out_person(app, all, &principal)
    });
    let (revision, _) = changed.await?;
    Ok(Answer::json(&api::Empty::default()).at(revision).no_store())
}

fn sign_out_person(
    app: &App,
    all: &Credentials,
    principal: &Principal,
) -> Result<Writes, ApiError> {
    let (list, person) = person_keys(principal);
    let now = crate::tls::now_ms();
    let kept_ms =
        SIGN_OUT_MARGIN_MS.saturating_add(app.access.settings.session_max.as_millis() as u64);
    let mut people = all.sign_outs_of_people.get(&list).cloned().unwrap_or_default();
    people.retain(|_, at| at.saturating_add(kept_ms) > now);
    let at = people.entry(person).or_default();
    *at = now.max(at.saturating_add(1));
    if people.len() > SIGN_OUTS_MAX {
        let detail = "the limit on recorded sign-outs is reached: to end the user's sessions, \
            revoke the claim rule (the credential) that lets the user sign in";
        return Err(api::Problem::new(409, api::Code::Conflict, detail).into());
    }
    Ok(vec![(format!("{SIGN_OUT_KEYS}{list}"), serde_json::to_vec(&people).ok())])
}

/// `GET /v1/access`
pub(crate) async fn visitors(app: &App, request: &Request<'_>) -> Answered {
    request.query()?;
    let mut all = api::Access::default();
    for (node, report) in app.node.reports(Topic::Access, Vec::new()).await {
        match report.and_then(|bytes| serde_json::from_slice::<api::Access>(&bytes).ok()) {
            Some(report) => {
                all.denials.extend(report.denials);
                all.stragglers.extend(report.stragglers);
            }
            None => all.missing_nodes.push(node),
        }
    }
    all.denials.sort_by_key(|it| Reverse(it.at));
    all.stragglers.sort_by_key(|it| Reverse(it.at));
    Ok(Answer::json(&all).no_store())
}

/// Lets the other members read this node's denials and mode, and see how far its catalog is.
pub(crate) fn report(app: &App) {
    let access = Arc::downgrade(&app.access);
    app.node
        .report_with(Topic::Auth, move |_| serde_json::to_vec(&access.upgrade()?.as_member()).ok());
    let (access, same) = (Arc::downgrade(&app.access), Arc::downgrade(&app.access));
    app.node
        .report_with(Topic::Access, move |_| serde_json::to_vec(&access.upgrade()?.report()).ok());
    app.node.report_with(Topic::Catalog, move |_| {
        serde_json::to_vec(&same.upgrade()?.credentials().version).ok()
    });
}
