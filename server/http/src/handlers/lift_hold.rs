//! `POST /v1/cluster/lift-hold`

use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::request::Request;
use leasehold_convert::from_wire;
use leasehold_wire::api;

pub(crate) async fn post(app: &App, request: &Request<'_>) -> Answered {
    let shape: api::LiftHold<'_> = api::parse(&request.body)?;
    let operator = request.caller.operator(from_wire::reason_or_none(Some(&shape.reason))?);
    let lifted = app.node.resume_grants(request.call, operator).await?;
    Ok(Answer::json(&api::HoldLifted { lifted }).no_store())
}
