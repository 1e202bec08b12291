//! `GET /v1/jobs`, which lists scheduled jobs with their last runs, and `DELETE /v1/jobs`, which
//! forgets one.

use super::locks::Reading;
use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::request::Request;
use crate::request::query::bad_cursor;
use leasehold_convert::{ApiError, from_wire, to_wire};
use leasehold_core::ResourceName;
use leasehold_core::job::{JobFilter, JobState};
use leasehold_wire::api::{self, Code, Invalid};

pub(crate) async fn list(app: &App, request: &Request<'_>) -> Answered {
    let query = request.query()?;
    let states = JobState::ALL.map(|state| (word(state), state));
    let filter = JobFilter {
        scope: request.caller.read_scope.clone(),
        prefix: from_wire::prefix(query.text("prefix").unwrap_or_default())?,
        state: query.choice("state", &states)?,
        after: query.text("cursor").map(|it| read_cursor(it).ok_or_else(bad_cursor)).transpose()?,
    };
    let limit = query.limit()?;
    let reading = Reading::begin(&*app.forwarder, query.stale()?);
    let (jobs, next, revision) = match query.text("resource").map(from_wire::resource) {
        Some(_) if !filter.prefix.is_empty() => {
            let allowed = "either resource or prefix";
            return Err(
                Invalid::field("prefix", "cannot be combined with `resource`", allowed).into()
            );
        }
        Some(resource) => {
            let resource = resource?;
            request.caller.may_read(resource.as_str())?;
            let found = app.node.job(&resource, reading.stale).await?;
            let job = found.value.filter(|job| filter.state.is_none_or(|only| only == job.state));
            (Vec::from_iter(job), None, found.revision)
        }
        None => {
            request.caller.may_search(query.text("prefix"), None)?;
            let page = app.node.jobs(&filter, limit, reading.stale).await?;
            (page.value.items, page.value.next, page.revision)
        }
    };
    let page = api::Page {
        items: jobs.iter().map(to_wire::job::job).collect(),
        next_cursor: next.map(|(state, resource)| format!("{}:{resource}", word(state)).into()),
        total: None,
    };
    Ok(reading.stamp(Answer::json(&page), revision))
}

pub(crate) async fn forget(app: &App, request: &Request<'_>) -> Answered {
    let query = request.query()?;
    let resource = from_wire::resource(query.required("resource")?)?;
    request.caller.may_change(resource.as_str())?;
    let operator = request.caller.operator(from_wire::reason_or_none(query.text("reason"))?);
    let change = app.node.forget_job(request.call, operator, resource.clone());
    let done = app.teams.audited(&request.caller, change).await.map_err(explain_held)?;
    let shape = api::JobForgotten { resource: resource.as_str().into(), forgotten: true };
    Ok(Answer::json(&shape).at(done.revision).no_store())
}

/// The lock's holder alone would not tell the operator why the job was not forgotten.
fn explain_held(mut error: ApiError) -> ApiError {
    if error.problem.code == Code::Held {
        let why = "the job is running, so it was not forgotten: try again when the run has ended";
        error.problem.detail = format!("{why}; {}", error.problem.detail).into();
    }
    error
}

fn word(state: JobState) -> &'static str {
    to_wire::job::state(state).as_str()
}

fn read_cursor(text: &str) -> Option<(JobState, ResourceName)> {
    let (state, resource) = text.split_once(':')?;
    let state = JobState::ALL.into_iter().find(|known| word(*known) == state)?;
    Some((state, ResourceName::parse(resource).ok()?))
}
