//! `POST /v1/cancel-wait`

use crate::answer::{Answer, Answered};
use crate::from_wire;
use crate::request::Request;
use leasehold_wire as wire;

pub(crate) async fn post(request: Request) -> Answered {
    let shape: wire::CancelWait<'_> = wire::parse(&request.body)?;
    let (owner, request_id) = from_wire::cancel_wait(&shape, &request.caller)?;
    let cancelled = request.node().cancel_wait(request.call, owner, request_id).await?;
    request.app.telemetry.recorder.served(None, &[]);
    Ok(Answer::json(&wire::WaitCancelled { cancelled: cancelled.value }).at(cancelled.revision))
}
