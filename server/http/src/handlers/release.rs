//! `POST /v1/release-lock`: ends a grant, so that the next waiter can get the lock. The releases of
//! an independent batch, which carries unrelated calls in one request, use [`check`] and [`run`]
//! too.

use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::request::asked::Asked;
use crate::request::{Request, head};
use leasehold_convert::{ApiError, from_wire, to_wire};
use leasehold_core::command::{GrantRef, Report};
use leasehold_node::{AtRevision, Released};
use leasehold_statistics::Measure;
use leasehold_wire::api;

pub(crate) async fn post(app: &App, request: &Request<'_>) -> Answered {
    let (grant, report) = {
        let mut shape = api::parse(&request.body)?;
        head::add_outcome(request.head, &mut shape)?;
        check(request, &shape)?
    };
    let released = run(app, request, grant, report).await?;
    Ok(Answer::json(&to_wire::released(&released.value)).at(released.revision))
}

/// Validates the request, and checks that the caller's credential covers the lock.
pub(super) fn check(
    request: &Request<'_>,
    shape: &api::Release<'_>,
) -> Result<(GrantRef, Report), ApiError> {
    let (grant, report) = from_wire::release(shape, request.caller.sender())?;
    request.note(Asked::one(Some(&grant.resource), grant.caller.client.as_ref()));
    request.caller.may_change(grant.resource.as_str())?;
    Ok((grant, report))
}

pub(super) async fn run(
    app: &App,
    request: &Request<'_>,
    grant: GrantRef,
    report: Report,
) -> Result<AtRevision<Released>, ApiError> {
    let resource = grant.resource.clone();
    let released = app.node.release(request.call, grant, report).await?;
    let timing = (Measure::Release, request.call.received.elapsed());
    app.statistics.served(Some(resource.domain()), &[timing]);
    Ok(released)
}
