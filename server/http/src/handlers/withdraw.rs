//! `POST /v1/withdraw`: undoes an acquire whose outcome the client does not know, for example after
//! a timeout.
//!
//! If the acquire is waiting, it leaves the queue. If it has a grant, the grant ends. If it has not
//! arrived yet, it will be refused. The response says in which state the acquire was.

use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::request::Request;
use crate::request::asked::Asked;
use leasehold_convert::from_wire;
use leasehold_core::outcome::RequestState;
use leasehold_wire::api;

pub(crate) async fn post(app: &App, request: &Request<'_>) -> Answered {
    let shape: api::Withdraw<'_> = api::parse(&request.body)?;
    let order = from_wire::withdraw(&shape, request.caller.sender())?;
    request.note(Asked::one(Some(&order.resource), Some(&order.owner.client)));
    request.caller.may_change(order.resource.as_str())?;
    let withdrawn = app.node.withdraw(request.call, order).await?;
    let was = match withdrawn.value {
        RequestState::Waiting => "waiting",
        RequestState::Holding => "holding",
        RequestState::Ended => "ended",
        _ => "unknown",
    };
    app.statistics.served(None, &[]);
    Ok(Answer::json(&api::Withdrawn::new(&shape.request_id, was)).at(withdrawn.revision))
}
