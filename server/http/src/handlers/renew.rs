//! `POST /v1/renew-lock`: extends the lease of a grant. The renewals of an independent batch, which
//! carries unrelated calls in one request, use [`run`] too.

use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::request::Request;
use crate::request::asked::Asked;
use leasehold_convert::{ApiError, from_wire, to_wire};
use leasehold_node::Renewed;
use leasehold_statistics::Measure;
use leasehold_wire::api;

pub(crate) async fn post(app: &App, request: &Request<'_>) -> Answered {
    let renewed = run(app, request, &api::parse(&request.body)?).await?;
    Ok(Answer::json(&to_wire::renewed(&renewed)).at(renewed.revision))
}

pub(super) async fn run(
    app: &App,
    request: &Request<'_>,
    shape: &api::Renew<'_>,
) -> Result<Renewed, ApiError> {
    let (grant, ttl_ms) = from_wire::renew(shape, &request.rules(&app.node))?;
    let resource = grant.resource.clone();
    request.note(Asked::one(Some(&resource), grant.caller.client.as_ref()));
    request.caller.may_change(resource.as_str())?;
    // A renewal extends the whole lease, so the caller's credential must cover the lease's other
    // locks too.
    super::leases::may_use(app, &request.caller, || Some(app.node.live_grant(grant.token)?.lease))?;
    let renewed = app.evaluator.renew(request.call, grant, ttl_ms).await?;
    let timing = (Measure::Renew, request.call.received.elapsed());
    app.statistics.served(Some(resource.domain()), &[timing]);
    Ok(renewed)
}
