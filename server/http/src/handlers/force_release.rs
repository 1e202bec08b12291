//! `POST /v1/lock/force-release`: an operator ends a grant against its holder's will.

use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::request::Request;
use leasehold_convert::from_wire;
use leasehold_wire::api;

pub(crate) async fn post(app: &App, request: &Request<'_>) -> Answered {
    let shape: api::ForceRelease<'_> = api::parse(&request.body)?;
    let (resource, token, when) = from_wire::force_release(&shape)?;
    request.caller.may_change(resource.as_str())?;
    let operator = request.caller.operator(from_wire::reason(&shape.reason)?);
    let change = app.node.force_release(request.call, operator, resource, token, when);
    // The change writes an audit record, so it is refused if the caller's team has used up its
    // quota of those.
    let done = app.teams.audited(&request.caller, change).await?;
    let shape = api::ForceReleased {
        ended: done.value.ended,
        expires_in_ms: done.value.expires_in_ms,
        overlap: done.value.overlap,
    };
    Ok(Answer::json(&shape).at(done.revision))
}
