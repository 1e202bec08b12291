//! `/v1/credentials`: lists, creates and revokes the credentials that say who may do what. The
//! crate `leasehold_access` does the work.

use super::policies::{operator, page};
use crate::answer::{self, Answer, Answered};
use crate::app::App;
use crate::request::{Request, head};
use leasehold_access::Changed;
use leasehold_wire::api::{self, CreateCredential};
use serde::Serialize;

/// `GET /v1/credentials`
pub(crate) async fn list(app: &App, request: &Request<'_>) -> Answered {
    // Refuses an anonymous caller, even if this node runs without authentication and so treats it
    // as an admin.
    app.access.own_credential(&request.caller)?;
    let revision = app.node.read_catalog().await?.revision;
    let stored = app.access.stored_credentials();
    let page = page(request, stored.all().map(|(credential, _)| credential), |it| &it.id)?;
    Ok(Answer::json(&page).at(revision).no_store())
}

/// `POST /v1/credentials`
pub(crate) async fn create(app: &App, request: &Request<'_>) -> Answered {
    let wanted: CreateCredential = api::parse(&request.body)?;
    let key = head::idempotency_key(request.head, None)?.filter(|key| !key.is_empty());
    answer(app.access.create_credential(&request.caller, &wanted, key.as_deref()).await?)
}

/// `DELETE /v1/credentials/{id}`
pub(crate) async fn revoke(app: &App, request: &Request<'_>) -> Answered {
    let operator = || Ok(operator(request)?.0);
    answer(app.access.revoke_credential(&request.caller, request.segment(0), operator).await?)
}

fn answer(changed: Changed<impl Serialize>) -> Answered {
    let answer = Answer::json(&changed.value).at(changed.revision).no_store();
    answer::with_warnings(Ok(answer), changed.warnings)
}
