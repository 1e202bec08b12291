//! `POST /v1/release-lock`

use crate::answer::{Answer, Answered};
use crate::request::Request;
use crate::telemetry::Measure;
use crate::{from_wire, to_wire};
use leasehold_wire as wire;

pub(crate) async fn post(request: Request) -> Answered {
    let shape: wire::Release<'_> = wire::parse(&request.body)?;
    let grant = from_wire::release(&shape, &request.caller)?;
    let resource = grant.resource.clone();
    let released = request.node().release(request.call, grant).await?;
    let timing = (Measure::Release, request.call.received.elapsed());
    request.app.telemetry.recorder.served(Some(resource.domain()), &[timing]);
    Ok(Answer::json(&to_wire::released(&released.value)).at(released.revision))
}
