//! `POST /v1/cluster/lift-hold`: an operator ends a grant pause early.
//!
//! After a restore or a possible loss of log entries, the cluster grants no locks until the leases
//! whose records may be lost have run out. The API calls this pause a `hold`.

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
