//! `POST /v1/acquire-lock`

use crate::answer::{self, Answer, Answered};
use crate::app::App;
use crate::request::{Request, head, ignored};
use leasehold_access::Caller;
use leasehold_convert::{ApiError, from_wire, to_wire};
use leasehold_core::{Command, ResourceName};
use leasehold_node::{Failure, Wait};
use leasehold_wire::api::{self, Code, Invalid};
use std::sync::Arc;

pub(crate) async fn post(app: &App, request: &Request<'_>) -> Answered {
    let shape: api::Acquire<'_> = api::parse(&request.body)?;
    request.caller.may_change(&shape.resource)?;
    shape.holding.iter().try_for_each(|held| request.caller.may_read(&held.resource))?;
    let key = head::idempotency_key(request.head, shape.request_id.as_deref())?;
    if shape.request_id.is_none() && key.is_none() {
        app.node.check_gate_early(request.call, ResourceName::domain_of(&shape.resource))?;
    }
    let mut shed_early = shape.shed_early;
    let (command, mut wait_ms) =
        from_wire::acquire(shape, key.as_deref(), &request.rules(&app.node))?;
    if command.permits.is_some() {
        check_semaphores(app, "permits")?;
    }
    let mut warnings = ignored::in_acquire(&command);
    if shed_early && (command.keep_place || wait_ms == 0) {
        warnings
            .push("`shed_early` has no effect with `keep_place`, or without `wait_ms`".to_owned());
        shed_early = false;
    }
    let max = app.settings.proxied_wait_ms_max;
    if wait_ms > max && head::is_proxied(request.head) {
        warnings.push(format!(
            "`wait_ms` {wait_ms} is shortened to {max}, because the request came through a proxy: \
             to wait longer, repeat the request with `request_id` and `keep_place`"
        ));
        wait_ms = max;
    }
    let resource = command.resource.clone();
    let client = command.owner.client.clone();
    let keeps_place = command.keep_place;
    let wait = Wait { ms: wait_ms, shed_early };
    let acquiring = app.evaluator.acquire(app.teams.call(request), command, wait);
    let mut acquired = if wait_ms > 0 && request.caller.is_revocable() {
        // A token may run out meanwhile. The grant is its principal's.
        let caller = request.caller.clone().without_expiry();
        let permit =
            |now: &Caller| now.may(request.route.permission).and(now.may_change(resource.as_str()));
        tokio::select! {
            biased;
            acquired = acquiring => acquired,
            why = Box::pin(Arc::clone(&app.access).ended(caller, permit)) => Err(why.into()),
        }
    } else {
        acquiring.await
    };
    request.caller.hide_foreign(acquired.as_mut().err().and_then(|it| it.problem.cycle.as_mut()));
    // A part of a longer wait ends without a refusal.
    if let Err(error) = &acquired
        && !(keeps_place && error.problem.code == Code::WaitTimeout)
    {
        app.statistics.note_refusal(&resource, &client, &error.problem);
    }
    let answered = acquired.map(|granted| {
        app.statistics.granted(&granted, request.call.received.elapsed());
        let answer = Answer::json(&to_wire::granted(&granted));
        answer.with_token(to_wire::fencing_token(&granted.grant)).at(granted.revision)
    });
    answer::with_warnings(answered, warnings)
}

/// During an upgrade, a request with permits is invalid, as it is for a leader of an earlier release.
/// A new cluster is at the first version for a moment, so there the client is told to retry.
pub(super) fn check_semaphores(app: &App, field: &str) -> Result<(), ApiError> {
    match app.node.check_level(Command::FIFTH) {
        Err(Failure::AboveLevel { level, .. }) if level > Command::FIRST => {
            let problem = "cannot be used yet: semaphores need every node of the cluster upgraded, \
                           and running without --command-version-max";
            Err(Invalid::field(field.to_owned(), problem, "a request without `permits`").into())
        }
        checked => Ok(checked?),
    }
}
