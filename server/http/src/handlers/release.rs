//! `POST /v1/release-lock`

use crate::answer::{Answer, Answered};
use crate::request::Request;
use crate::{from_wire, to_wire};
use leasehold_wire as wire;

pub(crate) async fn post(request: Request) -> Answered {
    let shape: wire::Release<'_> = wire::parse(&request.body)?;
    let grant = from_wire::release(&shape, &request.caller)?;
    let released = request.node().release(request.call, grant).await?;
    Ok(Answer::json(&to_wire::released(&released.value)).at(released.revision))
}
