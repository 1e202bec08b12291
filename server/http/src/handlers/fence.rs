//! `POST /v1/fence/check`: tells whether a fencing token is still current, for storage that cannot
//! remember the highest token itself.

use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::request::Request;
use leasehold_convert::{from_wire, to_wire};
use leasehold_wire::api;

pub(crate) async fn check(app: &App, request: &Request<'_>) -> Answered {
    let shape: api::FenceCheck<'_> = api::parse(&request.body)?;
    let (resource, token) = from_wire::fence_check(&shape)?;
    request.caller.may_read(resource.as_str())?;
    let checked = app.node.fence_check(resource, token).await?;
    Ok(Answer::json(&to_wire::fence(checked.value)).at(checked.revision))
}
