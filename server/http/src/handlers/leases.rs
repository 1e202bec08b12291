//! `/v1/leases`: opens, renews, reads, lists and ends leases.
//!
//! A *lease* has a time to live, and its grants end with it. An acquire normally creates a lease of
//! its own. With these routes, a client opens one lease for many locks, and renews them all with
//! one *keep-alive*.
//!
//! A caller with a *scope* (a credential that is limited to some resources) may act on a lease only
//! if all of the lease's locks are within that scope.

use super::locks::Reading;
use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::request::Request;
use crate::request::asked::Asked;
use crate::request::query::bad_cursor;
use leasehold_access::{Caller, Denied, Permission};
use leasehold_convert::{ApiError, from_wire, to_wire};
use leasehold_core::{LeaseId, Refusal};
use leasehold_evaluation::Verdict;
use leasehold_node::{Failure, LeasesFilter, Opened, Renewed};
use leasehold_statistics::{Measure, Subject};
use leasehold_wire::api::{self, Invalid, KeptAlive};

/// `POST /v1/leases`
pub(crate) async fn open(app: &App, request: &Request<'_>) -> Answered {
    let shape: api::OpenLease<'_> = api::parse(&request.body)?;
    let command = from_wire::open_lease(shape, &request.rules(&app.node))?;
    let (lease, client) = (command.lease, command.owner.client.clone());
    request.note(Asked::one(None, Some(&client)));
    let opened = app.node.open_lease(app.teams.call(request), command).await?;
    // A lease without locks is in no scope. Record its opener's scope, so that the operators of
    // that scope can list it.
    app.access.note_lease(&request.caller);
    app.statistics.served(None, &[]);
    let Opened { validity, ttl_ms } = opened.value;
    let shape = api::LeaseOpened {
        lease_id: to_wire::hex(lease),
        client_id: client.as_str().into(),
        ttl_ms,
        expires_in_ms: validity.expires_in_ms,
        valid_for_ms: validity.valid_for_ms,
        remaining_ms: Some(validity.remaining_ms),
    };
    Ok(Answer::json(&shape).at(opened.revision))
}

/// `POST /v1/leases/{id}/keep-alive`
pub(crate) async fn keep_alive(app: &App, request: &Request<'_>) -> Answered {
    let shape: api::KeepAlive<'_> = request.body_or_default()?;
    let lease = from_wire::lease_id(request.segment(0))?;
    may_use(app, &request.caller, || Some(lease))?;
    let caller = from_wire::acting_for(shape.client_id.as_deref(), request.caller.sender())?;
    request.note(Asked::one(None, caller.client.as_ref()));
    let mut results = app.evaluator.keep_alive(request.call, caller, vec![lease]).await?;
    let renewed = results.pop().ok_or_else(|| {
        ApiError::internal("the response has no result for the lease".to_owned())
    })??;
    let timing = (Measure::Renew, request.call.received.elapsed());
    app.statistics.served(None, &[timing]);
    let revision = renewed.revision;
    let mut shape = kept_alive(lease, &Ok(renewed));
    // After an election, the response lists the lease's tokens, so that the client can notice if
    // one of its grants is missing. The new leader may run on an old copy of the data.
    shape.tokens = app.node.tokens_after_election(lease);
    Ok(Answer::json(&shape).at(revision))
}

/// `POST /v1/leases/keep-alive`
pub(crate) async fn keep_alive_many(app: &App, request: &Request<'_>) -> Answered {
    let shape: api::KeepAliveMany<'_> = api::parse(&request.body)?;
    let (caller, leases) = from_wire::keep_alive_many(&shape, request.caller.sender())?;
    let subject =
        Subject::new(None, caller.client.as_ref()).doing(api::journal::JournalOperation::Other);
    request.note(Asked::Many(vec![subject.clone(); leases.len()]));
    leases.iter().try_for_each(|lease| may_use(app, &request.caller, || Some(*lease)))?;
    let before = app.node.revision();
    let renewed = app.evaluator.keep_alive(request.call, caller, leases.clone()).await?;
    let took = request.call.received.elapsed();
    for result in &renewed {
        app.statistics.operated(&subject, result, |_| Measure::Renew, took);
    }
    // Report the lowest revision: every result reflects at least that one.
    let seen = renewed.iter().flatten().map(|renewed| renewed.revision).min();
    let results =
        leases.into_iter().zip(&renewed).map(|(lease, renewed)| kept_alive(lease, renewed));
    let answer = Answer::json(&api::KeptAliveMany { results: results.collect() });
    Ok(answer.at(seen.unwrap_or(before)))
}

fn kept_alive(lease: LeaseId, renewed: &Verdict<Renewed>) -> KeptAlive<'static> {
    let mut result = KeptAlive::new(to_wire::hex(lease));
    match renewed {
        Ok(renewed) => {
            result.expires_in_ms = Some(renewed.validity.expires_in_ms);
            result.valid_for_ms = Some(renewed.validity.valid_for_ms);
            result.remaining_ms = Some(renewed.validity.remaining_ms);
            result.ended_grants = to_wire::ended_grants(&renewed.lost);
            result.draining_grants = to_wire::draining_grants(&renewed.draining);
        }
        Err(problem) => result.code = Some(problem.code),
    }
    result
}

/// `GET /v1/leases/{id}`
pub(crate) async fn get(app: &App, request: &Request<'_>) -> Answered {
    request.query()?;
    let lease = from_wire::lease_id(request.segment(0))?;
    may_use(app, &request.caller, || Some(lease))?;
    let status = app.node.lease(lease).await?;
    let as_owner = request.caller.acting_for(None);
    if !app.node.live_lease(lease).is_some_and(|(owner, _)| as_owner.is(&owner)) {
        may_operate(app, &request.caller, lease)?;
    }
    Ok(Answer::json(&to_wire::lease(&status.value)).at(status.revision).no_store())
}

/// `GET /v1/leases`
pub(crate) async fn list(app: &App, request: &Request<'_>) -> Answered {
    let query = request.query()?;
    let stale = query.stale()?;
    let mut filter = LeasesFilter {
        client: query.client()?,
        limit: query.limit()?,
        ..in_scope(app, &request.caller)
    };
    if let Some(cursor) = query.text("cursor") {
        filter = filter.go_on(cursor).ok_or_else(bad_cursor)?;
    }
    let reading = Reading::begin(&*app.forwarder, stale);
    let page = app.node.leases(filter, stale).await?;
    let shape = to_wire::page(&page.value, to_wire::lease_summary);
    Ok(reading.stamp(Answer::json(&shape), page.revision))
}

/// `DELETE /v1/leases/{id}`: the owner ends its lease. With `reason` and `now=true`, an operator
/// revokes the lease instead.
pub(crate) async fn end(app: &App, request: &Request<'_>) -> Answered {
    let query = request.query()?;
    let lease = from_wire::lease_id(request.segment(0))?;
    may_use(app, &request.caller, || Some(lease))?;
    let now = query.choice("now", &[("true", true), ("false", false)])?.unwrap_or(false);
    if let Some(reason) = query.text("reason") {
        return revoke(app, request, lease, reason, now).await;
    }
    let caller = from_wire::acting_for(query.text("client_id"), request.caller.sender())?;
    let ended = app.node.end_lease(request.call, caller, lease).await?;
    Ok(Answer::json(&api::LeaseEnded { ended: true }).at(ended.revision))
}

/// A filter for the leases that this operator may see and end.
fn in_scope(app: &App, caller: &Caller) -> LeasesFilter {
    if caller.scope.is_whole() {
        return LeasesFilter::default();
    }
    let principals = app.access.principals_within(&caller.scope);
    LeasesFilter { scope: caller.scope.clone(), principals, ..LeasesFilter::default() }
}

/// Refuses a caller with a scope if the lease has a lock outside that scope. Otherwise the caller
/// could renew or end that lock through the lease. The check applies to the leases that the caller
/// can act for: those of its own principal, and anonymous ones. `lease` is called only if the
/// caller has a scope.
pub(super) fn may_use(
    app: &App,
    caller: &Caller,
    lease: impl FnOnce() -> Option<LeaseId>,
) -> Result<(), Denied> {
    let is_beyond = !caller.scope.is_whole()
        && lease().is_some_and(|it| app.node.is_lease_beyond(it, &caller.principal, &caller.scope));
    caller.within(&caller.scope, !is_beyond, || "all locks of the lease".to_owned())
}

/// Whether the caller may see or end the lease of another principal.
fn may_operate(app: &App, caller: &Caller, lease: LeaseId) -> Result<(), Denied> {
    caller.may(Permission::Operate)?;
    let is_within =
        caller.scope.is_whole() || app.node.is_lease_within(lease, &in_scope(app, caller));
    caller.within(&caller.scope, is_within, || "all locks of the lease".to_owned())
}

/// Ends a lease on an operator's order, and writes an audit record.
async fn revoke(
    app: &App,
    request: &Request<'_>,
    lease: LeaseId,
    reason: &str,
    now: bool,
) -> Answered {
    request.caller.may(Permission::Operate)?;
    if let Err(denied) = may_operate(app, &request.caller, lease) {
        // A lease that is gone is in no scope. Say that it is gone, as `get` does to any caller.
        app.node.lease(lease).await?;
        return Err(denied.into());
    }
    let operator = request.caller.operator(from_wire::reason(reason)?);
    if !now {
        let problem = "must be `true` to revoke a lease, because its locks pass on at once, while \
                       their holder may still be working: add `now=true`, or let each lock drain \
                       with `leasehold force-release` (POST /v1/lock/force-release)";
        return Err(Invalid::field("now", problem, "true").into());
    }
    let client = request.query()?.client()?;
    // A lease never changes its client id, so this check need not be part of the logged command.
    if let Some(client) = client
        && app.node.lease(lease).await?.value.client_id != client.as_str()
    {
        return Err(Failure::Refused(Refusal::NotOwner).into());
    }
    let change = app.node.revoke_lease(request.call, operator, lease);
    let revoked = app.teams.audited(&request.caller, change).await?;
    Ok(Answer::json(&api::LeaseEnded { ended: true }).at(revoked.revision))
}
