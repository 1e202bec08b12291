//! `GET /v1/stale-holders`

use super::telemetry::window_ms;
use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::request::Request;
use crate::stale::Filter;
use leasehold_convert::from_wire;
use leasehold_core::{ClientId, ResourceName};

pub(crate) async fn list(app: &App, request: &Request<'_>) -> Answered {
    let query = request.query()?;
    let domain = query.text("domain").map(from_wire::domain).transpose()?;
    let resource = query.text("resource").map(from_wire::resource).transpose()?;
    let client = query.client()?;
    let filter = Filter {
        scope: &request.caller.read_scope,
        domain: domain.as_deref(),
        resource: resource.as_ref().map(ResourceName::as_str),
        client: client.as_ref().map(ClientId::as_str),
        window_ms: window_ms(&query)?,
        limit: query.limit()?,
    };
    request.caller.may_search(None, filter.domain)?;
    if let Some(resource) = filter.resource {
        request.caller.may_read(resource)?;
    }
    let holders = app.stale_holders.list(&filter).await;
    Ok(Answer::json(&holders).no_store())
}
