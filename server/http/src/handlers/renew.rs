//! `POST /v1/renew-lock`

use crate::answer::{Answer, Answered};
use crate::request::Request;
use crate::telemetry::Measure;
use crate::{admission, from_wire, to_wire};
use leasehold_wire as wire;

pub(crate) async fn post(request: Request) -> Answered {
    let shape: wire::Renew<'_> = wire::parse(&request.body)?;
    let (grant, ttl_ms) = from_wire::renew(&shape, &request.rules())?;
    let resource = grant.resource.clone();
    let renewed = admission::renew(&request, grant, ttl_ms).await?;
    let timing = (Measure::Renew, request.call.received.elapsed());
    request.app.telemetry.recorder.served(Some(resource.domain()), &[timing]);
    Ok(Answer::json(&to_wire::renewed(&renewed)).at(renewed.revision))
}
