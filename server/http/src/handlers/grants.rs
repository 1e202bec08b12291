//! `GET /v1/grants` and `GET /v1/grants/search`: the history of grants, which tells who held a lock
//! at a given time.
//!
//! Old grants are deleted from the history, so it is complete only from a certain time on. An empty
//! list for an earlier time would wrongly say that nobody held the lock. So such a query gets a 404
//! with the reason `forgotten`, unless a grant that is still kept answers it beyond doubt.

use crate::answer::{self, Answer, Answered};
use crate::app::App;
use crate::request::Request;
use crate::request::query::{Query, bad_cursor};
use leasehold_access::Caller;
use leasehold_convert::{ApiError, from_wire, to_wire};
use leasehold_core::command::{EndedHow, Mode};
use leasehold_core::{ResourceName, Token};
use leasehold_node::stamp_of;
use leasehold_node::{GrantSeen, GrantsFilter, NoGrant};
use leasehold_wire::api::{self, Code, Invalid, Problem, Time};

const ENDS: [EndedHow; 6] = {
    use EndedHow::{Expired, Forced, PassedOn, Released, Restored, Revoked};
    [Released, Expired, Forced, Revoked, PassedOn, Restored]
};

const HOW_TO_KEEP: &str = "Within the age limit, the newest grants of each domain that is \
                           configured with `leasehold domains set` are kept longer";

pub(crate) async fn list(app: &App, request: &Request<'_>) -> Answered {
    let query = request.query()?;
    let [at_ms, from_ms, to_ms] = stamps(app, &query)?;
    if at_ms.is_some() && from_ms.or(to_ms).is_some() {
        return Err(Invalid::field(
            "at",
            "cannot be combined with `from` or `to`",
            "an instant or a period",
        )
        .into());
    }
    let (from_ms, to_ms) = (from_ms.or(at_ms), to_ms.or(at_ms));
    let resource = query.text("resource").map(from_wire::resource).transpose()?;
    resource.iter().try_for_each(|it| request.caller.may_read(it.as_str()))?;
    if let Some(token) = query.token()? {
        return one(app, &request.caller, &query, token, resource, at_ms).await;
    }
    let since_ms = app.node.grants_complete_since_ms();
    // Whether the query reaches back to a time for which the history may lack grants.
    let is_before_record = from_ms.or(to_ms).is_some_and(|at_ms| at_ms < since_ms);
    // A query for the holder of one lock at one instant may still have a certain answer, if an
    // exclusive grant of that time is kept. That is checked below.
    let asks_for_holder = at_ms.is_some() && resource.is_some();
    if is_before_record && !asks_for_holder {
        return Err(before_the_record(since_ms).into());
    }
    let prefix = query.text("prefix").map(from_wire::prefix).transpose()?;
    request.caller.may_search(prefix.as_deref(), None)?;
    let filter = GrantsFilter {
        prefix,
        scope: request.caller.read_scope.clone(),
        resource,
        client: query.client()?,
        from_ms,
        to_ms,
        how: query.choice("how", &ENDS.map(|how| (to_wire::ended_how(how), how)))?,
    };
    let cursor = query.text("cursor");
    if cursor.is_some_and(|text| !filter.goes_on_from(text)) {
        return Err(bad_cursor().into());
    }
    let limit = query.limit()?;
    let page = app.node.grants(filter, cursor, limit).await?;
    if is_before_record && !page.value.items.iter().any(rules_out_others) {
        return Err(before_the_record(since_ms).into());
    }
    let shape = to_wire::page(&page.value, |seen| to_wire::history::grant_record(seen, None));
    let shape = api::Page { total: None, ..shape };
    let mut warnings = Vec::new();
    // Without a warning, the last page of a list without `from` would suggest that there were no
    // earlier grants.
    if from_ms.is_none() && page.value.next.is_none() && app.node.is_history_short().await? {
        let since = to_wire::date(app.node.grants_complete_since_ms());
        warnings.push(format!("grants that ended before {since} {}", api::retention::INCOMPLETE));
    }
    answer::with_warnings(Ok(Answer::json(&shape).at(page.revision).no_store()), warnings)
}

/// `GET /v1/grants/search`: finds ended grants by a part of the lock's name or of the client id.
pub(crate) async fn search(app: &App, request: &Request<'_>) -> Answered {
    let query = request.query()?;
    let text = from_wire::name_part("search", query.text("search").unwrap_or_default())?;
    let limit = query.limit()?;
    let found = app.node.search_grants(text, request.caller.read_scope.clone(), limit).await?;
    let records = found.value.grants.iter().map(|seen| to_wire::history::grant_record(seen, None));
    let mut shape = api::GrantMatches::default();
    shape.items.extend(records);
    shape.more = found.value.more;
    shape.timed_out = found.value.timed_out;
    Ok(Answer::json(&shape).at(found.revision).no_store())
}

/// Looks up one grant by its token. With `at`, the response also says whether the token was valid
/// at that time.
async fn one(
    app: &App,
    caller: &Caller,
    query: &Query,
    token: Token,
    resource: Option<ResourceName>,
    at_ms: Option<u64>,
) -> Answered {
    if let Some(other) = ["prefix", "client_id", "cursor", "from", "to", "how"]
        .into_iter()
        .find(|name| query.text(name).is_some())
    {
        let allowed = "token with resource, at and limit only";
        return Err(Invalid::field(other, "cannot be combined with `token`", allowed).into());
    }
    query.limit()?;
    let found = app.node.grant(token).await?;
    let seen = found.value.map_err(|why| unknown(token, why))?;
    let is_within = caller.read_scope.covers(seen.grant.resource.as_str());
    caller.within(&caller.read_scope, is_within, || format!("the resource of token {token}"))?;
    if resource.is_some_and(|resource| seen.grant.resource != resource) {
        return Err(other_resource(&seen).into());
    }
    let items = vec![to_wire::history::grant_record(&seen, at_ms)];
    let shape = api::Page { items, next_cursor: None, total: Some(1) };
    Ok(Answer::json(&shape).at(found.revision).no_store())
}

/// Reads the parameters `at`, `from` and `to` as stamps, by which the history is ordered.
pub(super) fn stamps(app: &App, query: &Query) -> Result<[Option<u64>; 3], Invalid> {
    let now_ms = app.node.wall_clock_ms();
    let time = |field| query.text(field).map(|text| instant(field, text, now_ms)).transpose();
    let (at_ms, from_ms, to_ms) = (time("at")?, time("from")?, time("to")?);
    if from_ms.zip(to_ms).is_some_and(|(from_ms, to_ms)| to_ms < from_ms) {
        return Err(Invalid::field("to", "must not be before `from`", "a time at or after `from`"));
    }
    Ok([at_ms, from_ms, to_ms].map(|date_ms| date_ms.map(stamp_of)))
}

/// Parses a time. Only the end of a period may lie in the future.
pub(super) fn instant(field: &'static str, text: &str, now_ms: u64) -> Result<u64, Invalid> {
    let allowed = "a time in the past, like 2026-05-04T03:02:01.000Z";
    let read =
        Time::read(text).ok_or_else(|| Invalid::field(field, Time::explain(text), allowed))?;
    if read.0 > now_ms && field != "to" {
        return Err(Invalid::field(field, "is in the future", allowed));
    }
    Ok(read.0)
}

fn unknown(token: Token, why: NoGrant) -> ApiError {
    let (reason, detail) = match why {
        NoGrant::NeverIssued => ("never_issued", format!("token {token} was never issued")),
        NoGrant::Forgotten => (
            "forgotten",
            format!(
                "the history has no grant with token {token}: it ended long ago, or was never \
                 issued. {HOW_TO_KEEP}"
            ),
        ),
    };
    let mut problem = Problem::new(404, Code::NotFound, detail).with_reason(reason);
    problem.token = Some(token.0);
    problem.into()
}

/// Whether this grant proves that its lock had no other holder during its time, however much of the
/// history is missing. An exclusive grant does, unless a restore has ended it: its record then
/// spans the time that the restore has lost, in which others may have held the lock.
fn rules_out_others(seen: &GrantSeen) -> bool {
    seen.grant.mode == Mode::Exclusive && !matches!(seen.ended, Some((EndedHow::Restored, _)))
}

/// The error for a time at which the history is not complete. An empty page would wrongly claim
/// that no grant was valid then.
fn before_the_record(since_ms: u64) -> Problem<'static> {
    let since = to_wire::date(since_ms);
    let detail = format!(
        "the grant history no longer covers the requested time: it is complete only since \
         {since}. {HOW_TO_KEEP}, and a search without a time finds them"
    );
    Problem::new(404, Code::NotFound, detail).with_reason("forgotten")
}

fn other_resource(seen: &GrantSeen) -> Problem<'static> {
    let token = seen.grant.token;
    let detail = format!("token {token} was issued for another resource");
    let mut problem = Problem::new(404, Code::NotFound, detail).with_reason("other_resource");
    problem.token = Some(token.0);
    problem
}
