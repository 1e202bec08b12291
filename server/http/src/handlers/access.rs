//! The handlers for the caller's identity, the dashboard's sessions, and the cluster's
//! authentication mode. The crate `leasehold_access` does the work.

use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::request::{Request, credentials};
use leasehold_convert::from_wire;
use leasehold_wire::api;

/// `GET /v1/whoami`: the caller's principal, role and scope.
pub(crate) async fn whoami(app: &App, request: &Request<'_>) -> Answered {
    request.query()?;
    Ok(describe(app, request))
}

fn describe(app: &App, request: &Request<'_>) -> Answer {
    Answer::json(&app.access.describe(&request.caller)).no_store()
}

/// `POST /v1/sign-in`: exchanges the caller's credential for the dashboard's session cookie.
pub(crate) async fn sign_in(app: &App, request: &Request<'_>) -> Answered {
    let browser = credentials::browser(&request.head.headers);
    let cookie = app.access.sign_in(&request.caller, &browser)?;
    Ok(describe(app, request).with_cookie(cookie))
}

/// `POST /v1/sign-out`: ends all sessions of the caller's credential.
pub(crate) async fn sign_out(app: &App, request: &Request<'_>) -> Answered {
    app.access.sign_out(&request.caller).await?;
    Ok(describe(app, request).with_cookie(app.access.drop_cookie()))
}

/// `DELETE /v1/sessions`: an admin ends the sessions of a principal.
pub(crate) async fn end_sessions(app: &App, request: &Request<'_>) -> Answered {
    // Refuses an anonymous caller, even if this node runs without authentication and so treats it
    // as an admin.
    app.access.own_credential(&request.caller)?;
    let query = request.query()?;
    let principal = query.required("principal")?;
    let (operator, _) = super::policies::operator(request)?;
    let revision = app.access.end_sessions(&request.caller, principal, operator).await?;
    Ok(Answer::json(&api::Empty::default()).at(revision).no_store())
}

/// `GET /v1/access`: the requests that were recently denied, or came without a credential or TLS.
pub(crate) async fn visitors(app: &App, request: &Request<'_>) -> Answered {
    request.query()?;
    Ok(Answer::json(&app.access.visitors().await).no_store())
}

/// `POST /v1/cluster/reopen`: stops requiring authentication for the whole cluster, so that each
/// member follows its own `--auth` again.
pub(crate) async fn reopen(app: &App, request: &Request<'_>) -> Answered {
    app.access.own_credential(&request.caller)?;
    let shape: api::Reopen<'_> = api::parse(&request.body)?;
    let revision = app.access.reopen(&request.caller, from_wire::reason(&shape.reason)?).await?;
    Ok(Answer::json(&app.access.of_cluster().await).at(revision).no_store())
}
