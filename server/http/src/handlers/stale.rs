//! `GET /v1/stale-holders`

use super::statistics::window_ms;
use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::request::Request;
use leasehold_convert::from_wire;
use leasehold_core::{ClientId, ResourceName};
use leasehold_statistics::StaleFilter;

pub(crate) async fn list(app: &App, request: &Request<'_>) -> Answered {
    let query = request.query()?;
    let domain = query.text("domain").map(from_wire::domain).transpose()?;
    let resource = query.text("resource").map(from_wire::resource).transpose()?;
    let client = query.client()?;
    let mut filter =
        StaleFilter::new(&request.caller.read_scope, window_ms(&query)?, query.limit()?);
    filter.domain = domain.as_deref();
    filter.resource = resource.as_ref().map(ResourceName::as_str);
    filter.client = client.as_ref().map(ClientId::as_str);
    request.caller.may_search(None, filter.domain)?;
    if let Some(resource) = filter.resource {
        request.caller.may_read(resource)?;
    }
    let holders = app.statistics.stale_holders(&filter).await;
    Ok(Answer::json(&holders).no_store())
}
