//! `POST /v1/cancel-wait`: removes a waiting acquire, which is named by its `request_id`, from its
//! lock's queue.

use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::request::Request;
use crate::request::asked::Asked;
use leasehold_convert::from_wire;
use leasehold_wire::api;

pub(crate) async fn post(app: &App, request: &Request<'_>) -> Answered {
    let shape: api::CancelWait<'_> = api::parse(&request.body)?;
    let (owner, request_id) = from_wire::cancel_wait(&shape, request.caller.sender())?;
    request.note(Asked::one(None, Some(&owner.client)));
    // The request names no resource, so look up its lock, to check that the caller's credential
    // covers it.
    if let Some(resource) = app.node.resource_of_request(&owner, &request_id) {
        let caller = &request.caller;
        let is_within = caller.scope.covers(resource.as_str());
        caller.within(&caller.scope, is_within, || {
            "the lock of the request to be cancelled".to_owned()
        })?;
    }
    let cancelled = app.node.cancel_wait(request.call, owner, request_id).await?;
    app.statistics.served(None, &[]);
    Ok(Answer::json(&api::WaitCancelled { cancelled: cancelled.value }).at(cancelled.revision))
}
