//! `GET /v1/whoami`, `GET /v1/access`, and the sessions of the dashboard.

use super::credentials::{change, own_credential};
use crate::access::credentials::SIGN_OUT_KEYS;
use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::caller::Caller;
use crate::request::Request;
use leasehold_node::Topic;
use leasehold_wire::{self as wire, Time};
use std::cmp::Reverse;
use std::sync::Arc;

/// `GET /v1/whoami`
pub(crate) async fn whoami(app: &App, request: &Request<'_>) -> Answered {
    request.query()?;
    Ok(describe(app, &request.caller))
}

fn describe(app: &App, caller: &Caller) -> Answer {
    let settings = &app.access.settings;
    let scopes: Vec<_> = caller.scope.parts().map(str::to_owned).collect();
    let more = caller.read_scope.parts().map(str::to_owned).filter(|it| !scopes.contains(it));
    let shape = wire::Caller {
        principal: caller.principal.to_string(),
        role: caller.role,
        read_scopes: more.collect(),
        scopes,
        credential: caller.credential().map(str::to_owned),
        expires_at: caller.until_ms.map(Time),
        auth: settings.auth,
        open: settings.is_open,
        cluster_name: settings.cluster_name.clone(),
    };
    Answer::json(&shape).no_store()
}

/// `POST /v1/sign-in`
pub(crate) async fn sign_in(app: &App, request: &Request<'_>) -> Answered {
    let id = own_credential(app, &request.caller)?;
    let is_secure = request.head.headers.get("x-forwarded-proto").is_some_and(|it| it == "https");
    let cookie = app.access.begin_session(&request.caller, id, is_secure);
    Ok(describe(app, &request.caller).with_cookie(Some(cookie)))
}

/// `POST /v1/sign-out`. It ends all sessions of the credential, so a copy of the cookie is void too.
pub(crate) async fn sign_out(app: &App, request: &Request<'_>) -> Answered {
    let id = own_credential(app, &request.caller)?;
    // One at a time, with pauses: a viewer must not keep the catalog from an admin.
    let mut next = app.access.next_sign_out.lock().await;
    tokio::time::sleep_until(*next).await;
    *next = tokio::time::Instant::now() + std::time::Duration::from_millis(100);
    change(app, &request.caller, None, |all| {
        let count = all.sign_outs(id).saturating_add(1).to_string();
        Ok(vec![(format!("{SIGN_OUT_KEYS}{id}"), Some(count.into_bytes()))])
    })
    .await?;
    Ok(describe(app, &request.caller).with_cookie(Some(app.access.drop_cookie())))
}

/// `GET /v1/access`
pub(crate) async fn visitors(app: &App, request: &Request<'_>) -> Answered {
    request.query()?;
    let mut all = wire::Access::default();
    for (node, report) in app.node.reports(Topic::Access, Vec::new()).await {
        match report.and_then(|bytes| serde_json::from_slice::<wire::Access>(&bytes).ok()) {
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

/// Lets the other members read this node's denials, and see how far its catalog is.
pub(crate) fn report(app: &App) {
    let (access, same) = (Arc::downgrade(&app.access), Arc::downgrade(&app.access));
    app.node
        .report_with(Topic::Access, move |_| serde_json::to_vec(&access.upgrade()?.report()).ok());
    app.node.report_with(Topic::Catalog, move |_| {
        serde_json::to_vec(&same.upgrade()?.credentials().version).ok()
    });
}
