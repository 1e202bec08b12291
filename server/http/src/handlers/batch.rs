//! `POST /v1/batch`: runs several acquires, renewals and releases in one request.
//!
//! This file serves an ordinary batch. Its operations run in order, never wait for a lock, and each
//! get a result of their own. But if one operation is invalid or names a lock that the caller's
//! credential does not cover, the whole request is refused. A batch with `"independent": true` is
//! passed to the module `independent`.

use super::independent;
use crate::answer::{self, Answer, Answered};
use crate::app::App;
use crate::request::asked::Asked;
use crate::request::{Request, ignored};
use leasehold_convert::{from_wire, to_wire};
use leasehold_core::command::GrantRef;
use leasehold_evaluation::Verdict;
use leasehold_node::{Operated, Operation};
use leasehold_statistics::{Cause, Measure, Subject};
use leasehold_wire::api::journal::JournalOperation;
use leasehold_wire::api::{self, BatchResult, Problem};

pub(crate) async fn post(app: &App, request: &Request<'_>) -> Answered {
    if let Some(operations) = independent::operations_of(&request.body) {
        return independent::post(app, request, &operations).await;
    }
    let shape: api::Batch<'_> = api::parse(&request.body)?;
    let operations = from_wire::batch(shape, &request.rules(&app.node))?;
    let subjects = request.note(Asked::Many(operations.iter().map(subject).collect())).subjects();
    let mut warnings = Vec::new();
    for (index, operation) in operations.iter().enumerate() {
        // A renewal extends the whole lease, so the credential must cover the lease's other locks
        // too.
        if let Operation::Renew(grant, _) = operation {
            super::leases::may_use(app, &request.caller, || {
                Some(app.node.live_grant(grant.token)?.lease)
            })?;
        }
        if let Operation::Acquire(command, _) = operation {
            command
                .holding
                .iter()
                .try_for_each(|held| request.caller.may_read(held.resource.as_str()))?;
            let found = ignored::in_acquire(command).into_iter();
            warnings.extend(found.map(|warning| format!("operations[{index}]: {warning}")));
        }
    }
    let mut resources = subjects.iter().filter_map(|it| it.resource.as_ref());
    resources.try_for_each(|it| request.caller.may_change(it.as_str()))?;
    let operated = app.evaluator.batch(app.teams.call(request), operations).await?;
    let took = request.call.received.elapsed();
    for (subject, result) in subjects.iter().zip(&operated.value) {
        app.statistics.operated(subject, result, measure, took);
        note_health(app, subject, result);
    }
    let results = operated.value.iter().map(result).collect();
    answer::with_warnings(
        Ok(Answer::json(&api::BatchResults::new(results)).at(operated.revision)),
        warnings,
    )
}

/// The resource, the client and the kind of an operation, for the statistics.
fn subject(operation: &Operation) -> Subject {
    let of_grant =
        |grant: &GrantRef| Subject::new(Some(&grant.resource), grant.caller.client.as_ref());
    match operation {
        Operation::Acquire(acquire, _) => {
            Subject::new(Some(&acquire.resource), Some(&acquire.owner.client))
                .doing(JournalOperation::Acquire)
        }
        Operation::Renew(grant, _) => of_grant(grant).doing(JournalOperation::Renew),
        Operation::Release(grant, _) => of_grant(grant).doing(JournalOperation::Release),
    }
}

/// Counts the failures in a row of the operation's client and resource. A grant resets the count.
fn note_health(app: &App, subject: &Subject, result: &Verdict<Operated>) {
    let Subject { resource: Some(resource), client: Some(client), .. } = subject else { return };
    match result {
        Ok(Operated::Granted(_)) => app.statistics.note_grant(resource, client),
        Ok(_) => {}
        Err(problem) => app.statistics.note_refusal(subject, &Cause::of(problem)),
    }
}

fn measure(operated: &Operated) -> Measure {
    match operated {
        Operated::Granted(_) => Measure::Acquire,
        Operated::Renewed(_) => Measure::Renew,
        Operated::Released(_) => Measure::Release,
    }
}

fn result(operated: &Verdict<Operated>) -> BatchResult<'_> {
    operated.as_ref().map_or_else(|problem| failure(problem.clone()), success)
}

pub(super) fn success(operated: &Operated) -> BatchResult<'_> {
    let mut result = BatchResult::new(200);
    match operated {
        Operated::Granted(granted) => result.grant = Some(to_wire::granted(granted)),
        Operated::Renewed(renewed) => result.renewed = Some(to_wire::renewed(renewed)),
        Operated::Released(released) => result.released = Some(to_wire::released(released)),
    }
    result
}

pub(super) fn failure(problem: Box<Problem<'_>>) -> BatchResult<'_> {
    let mut result = BatchResult::new(problem.status);
    result.problem = Some(problem);
    result
}
