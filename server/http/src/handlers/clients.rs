//! `GET /v1/clients`: lists the clients that have a lease, hold a lock or wait for one, within the
//! resources that the caller may read.

use super::locks::Reading;
use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::request::Request;
use crate::request::query::bad_cursor;
use leasehold_convert::{from_wire, to_wire};
use leasehold_node::ClientsFilter;

pub(crate) async fn list(app: &App, request: &Request<'_>) -> Answered {
    let query = request.query()?;
    let stale = query.stale()?;
    let mut filter = ClientsFilter {
        scope: request.caller.read_scope.clone(),
        client: query.client()?,
        search: query.text("search").map(|it| from_wire::name_part("search", it)).transpose()?,
        limit: query.limit()?,
        ..ClientsFilter::default()
    };
    if let Some(cursor) = query.text("cursor") {
        filter = filter.go_on(cursor).ok_or_else(bad_cursor)?;
    }
    let reading = Reading::begin(&*app.forwarder, stale);
    let page = app.node.clients(filter, stale).await?;
    Ok(reading.stamp(Answer::json(&to_wire::clients(&page.value)), page.revision))
}
