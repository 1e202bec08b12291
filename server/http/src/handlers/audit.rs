//! `GET /v1/audit`: who did what.

use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::request::Request;
use crate::request::query::bad_cursor;
use crate::to_wire;
use leasehold_wire as wire;

pub(crate) async fn list(app: &App, request: &Request<'_>) -> Answered {
    let query = request.query()?;
    let before = query.text("cursor").map(|text| text.parse::<u64>());
    let before = before.transpose().map_err(|_| bad_cursor())?;
    let limit = query.limit()?;
    let page = app.node.audit(before, limit).await?;
    let shape = wire::Page {
        items: page.value.items.iter().map(to_wire::history::audit_record).collect(),
        next_cursor: page.value.next.as_deref().map(Into::into),
        total: None,
    };
    Ok(Answer::json(&shape).at(page.revision).no_store())
}
