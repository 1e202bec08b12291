//! `GET /v1/lock/why`: explains whether a client or a request holds a lock or waits for it, and
//! what blocks it.
//!
//! The node supplies the client's *position*: its grants, its *ticket* (its place in the lock's
//! queue), the holders and waiters ahead of it, and the limits that apply. This file turns that
//! into fields for programs, and into a sentence for people.

use crate::answer::{Answer, Answered};
use crate::app::App;
use crate::request::Request;
use leasehold_convert::{from_wire, to_wire};
use leasehold_core::client_position::{ClientPosition, Subject, Usage};
use leasehold_core::command::Mode;
use leasehold_core::outcome::{Bound, Grant, Refusal};
use leasehold_node::WhyStatus;
use leasehold_wire::api::{self, Code, Invalid, Run, RunState, Time, WhyState};

pub(crate) async fn get(app: &App, request: &Request<'_>) -> Answered {
    let query = request.query()?;
    let resource = from_wire::resource(query.required("resource")?)?;
    request.caller.may_read(resource.as_str())?;
    let request_id = query.text("request_id");
    let subject = Subject {
        client: query.client()?,
        request: request_id.map(|id| from_wire::request_id("request_id", id)).transpose()?,
    };
    if subject == Subject::default() {
        let allowed = "`client_id`, `request_id` or both";
        return Err(Invalid::field(
            "client_id",
            "is required unless `request_id` is given",
            allowed,
        )
        .into());
    }
    let status = app.node.why(resource, subject, &request.caller.read_scope).await?;
    let mut shape = shape(&status.value);
    request.caller.hide_foreign(shape.cycle.as_mut());
    // A caller whose credential is limited to some resources does not see the usage of the limits
    // that the whole cluster shares.
    if !request.caller.scope.is_whole() {
        shape.limits.retain(|it| matches!(&*it.name, "queue_max" | "client_waiters_max"));
    }
    shape.limits.extend(status.value.limited.iter().map(|kind| api::Usage {
        name: "holders".into(),
        used: kind.holders,
        max: kind.limit,
    }));
    Ok(Answer::json(&shape).at(status.revision).no_store())
}

fn shape(status: &WhyStatus) -> api::Why<'_> {
    let client_position = &status.client_position;
    let (grant, ticket) = (client_position.grants.first(), client_position.ticket.as_ref());
    let request_id = status.subject.request.as_ref().or_else(|| match grant {
        Some(grant) => grant.request_id.as_ref(),
        None => ticket.and_then(|ticket| ticket.request_id.as_ref()),
    });
    let policies = grant.map(|grant| &grant.policies).or(ticket.map(|ticket| &ticket.policies));
    let mut shape = api::Why::new(status.resource.as_str(), state(status), explanation(status));
    shape.client_id = client(status).map(Into::into);
    shape.request_id = request_id.map(|id| id.as_str().into());
    shape.code = code(status);
    shape.token = grant.map(|grant| grant.token.0);
    shape.waiter = status.waiter.as_ref().map(to_wire::waiter);
    shape.ahead = status.ahead.iter().map(to_wire::waiter).collect();
    shape.ahead_total = client_position.ahead_total;
    shape.holders = to_wire::holders(&status.holders);
    shape.holders_total = client_position.holders_total;
    shape.limits = client_position.bounds.iter().map(usage).collect();
    shape.cycle = client_position.cycle.as_deref().map(to_wire::cycle);
    shape.policies = to_wire::policies(policies.and_then(|policies| policies.as_deref()));
    shape.predicted_wait_ms = status.prediction.map(|it| it.wait.as_millis() as u64);
    shape.semaphore =
        to_wire::semaphore(client_position.permits, &status.holders, client_position.holders_total);
    shape.run = refusing_run(status);
    shape
}

/// The client id that the query names, or else the owner of the grant or ticket that was found.
fn client(status: &WhyStatus) -> Option<&str> {
    let client_position = &status.client_position;
    let found = !client_position.grants.is_empty() || client_position.ticket.is_some();
    let owner = client_position.owner.as_ref().filter(|_| found).map(|owner| &owner.client);
    status.subject.client.as_ref().or(owner).map(|client| client.as_str())
}

/// Classifies the position. A ticket is `Detached` while no connected request waits on it. For a
/// client without a grant or a ticket, the state says what would happen to a new acquire.
fn state(status: &WhyStatus) -> WhyState {
    let client_position = &status.client_position;
    match (&client_position.ticket, &client_position.refusal) {
        _ if !client_position.grants.is_empty() => WhyState::Holds,
        (Some(ticket), _) if ticket.attached => WhyState::Waits,
        (Some(_), _) => WhyState::Detached,
        (None, None) if status.limited.iter().any(|it| it.refuses_plain_acquire()) => {
            WhyState::WouldBeRefused
        }
        (None, None) => WhyState::Free,
        (None, Some(_)) if client_position.full().is_some() => WhyState::WouldBeRefused,
        (None, Some(_)) => WhyState::WouldWait,
    }
}

/// The error code that a new exclusive acquire without a wait would get, if any.
fn code(status: &WhyStatus) -> Option<Code> {
    if state(status) == WhyState::WouldBeRefused {
        return Some(Code::Shed);
    }
    match &status.client_position.refusal {
        Some(Refusal::Full { .. }) => Some(Code::Shed),
        None if !job_refuses_tries(status) => None,
        _ => Some(Code::Held),
    }
}

/// Whether the lock's job refuses even an acquire that is no run, unless that acquire waits.
fn job_refuses_tries(status: &WhyStatus) -> bool {
    status.job.as_ref().is_some_and(|job| job.repeated_by(None, status.date_ms).is_some())
}

/// The newest run of a free lock's job, if its period or its at-least time refuses other runs.
fn refusing_run(status: &WhyStatus) -> Option<Run<'static>> {
    let run = status.job.as_ref()?.runs.last().filter(|_| state(status) == WhyState::Free)?;
    let run = to_wire::job::run(run);
    (run.period.is_some() || run.refuses_until(Time(status.date_ms)).is_some()).then_some(run)
}

fn usage(usage: &Usage) -> api::Usage<'static> {
    api::Usage { name: setting(usage.bound).into(), used: usage.used, max: usage.max }
}

/// The name of the setting that configures a limit.
fn setting(bound: Bound) -> &'static str {
    match bound {
        Bound::Queue => "queue_max",
        Bound::ClientTickets => "client_waiters_max",
        Bound::Tickets => "waiters_max",
        Bound::Grants => "grants_max",
        Bound::Leases => "leases_max",
        Bound::LeaseItems => "lease_grants_max",
        Bound::Metadata => "metadata_max_bytes",
        Bound::Tokens => "tokens",
        Bound::Domains => "domains_max",
        Bound::CatalogWrite | Bound::CatalogKeys | Bound::CatalogBytes => "catalog",
    }
}

fn explanation(status: &WhyStatus) -> String {
    let client_position = &status.client_position;
    let mut text = match state(status) {
        WhyState::Holds => {
            let tokens: Vec<String> =
                client_position.grants.iter().map(|grant| describe_grant(grant)).collect();
            format!("{} holds the lock: token {}", subject(status), tokens.join(", "))
        }
        WhyState::Waits => format!(
            "{} waits {}; {}",
            subject(status),
            describe_position(status),
            describe_holders(status)
        ),
        WhyState::Detached => format!(
            "{} stands {}, but is disconnected: the place is kept for a while, and nothing is \
             granted to it",
            subject(status),
            describe_position(status),
        ),
        WhyState::Free => format!("{}; the lock is free", describe_absence(status)),
        WhyState::WouldWait => {
            let line = client_position.ahead_total;
            format!(
                "{}; {}, and {line} in line",
                describe_absence(status),
                describe_holders(status)
            )
        }
        WhyState::WouldBeRefused => {
            format!("{}; {}", describe_absence(status), describe_bound(status))
        }
    };
    if let Some(run) = refusing_run(status) {
        text.push_str(&describe_run(&run, status));
    }
    if let Some(prediction) = status.prediction {
        let (hold, wait) = (prediction.hold.as_secs_f64(), prediction.wait.as_secs_f64());
        let what = if client_position.ticket.is_some() {
            "the rest of the wait is"
        } else {
            "a wait would be"
        };
        text.push_str(&format!(
            ". Recent holds took about {hold:.3} s, so {what} about {wait:.1} s"
        ));
    }
    let kinds = status.limited.iter().filter_map(to_wire::holders::limited_kind);
    for limit in kinds.map(to_wire::holders::describe_limit) {
        text.push_str(&format!(". The resource behind the domain's locks is slow. {limit}"));
    }
    if client_position.cycle.is_some() {
        text.push_str(
            ". With what it holds, this wait is part of a cycle of clients that wait for each \
             other: it ends only when one of them gives up or a lease ends",
        );
    }
    if !client_position.complete {
        text.push_str(". The lock has too many holders or waiters to check them all");
    }
    text
}

fn subject(status: &WhyStatus) -> String {
    client(status).map_or_else(|| "the request".to_owned(), |client| format!("client {client}"))
}

fn describe_position(status: &WhyStatus) -> String {
    match status.client_position.ahead_total {
        0 => "first in line".to_owned(),
        1 => "behind 1 other in line".to_owned(),
        ahead => format!("behind {ahead} others in line"),
    }
}

fn describe_grant(grant: &Grant) -> String {
    match grant.permit {
        Some(permit) => format!("{} (slot {})", grant.token, permit.slot),
        None => grant.token.to_string(),
    }
}

/// Describes how many permits of a semaphore are taken. `None` if the lock is no semaphore, has no
/// holder, or is held exclusively.
fn describe_permits(position: &ClientPosition) -> Option<String> {
    let own = position.ticket.as_ref().and_then(|ticket| ticket.permits);
    let permits = position.permits.or(own)?;
    if position.holders.first()?.mode == Mode::Exclusive {
        return None;
    }
    let taken = format!("{} of {permits} permits are taken", position.holders_total);
    let is_exclusive = position.ticket.as_ref().is_some_and(|it| it.mode == Mode::Exclusive);
    Some(match own {
        Some(own) if own != permits => format!("{taken}, and its own request has `permits` {own}"),
        _ if is_exclusive => format!("{taken}, and an exclusive request waits until all are free"),
        _ => taken,
    })
}

fn describe_holders(status: &WhyStatus) -> String {
    if let Some(text) = describe_permits(&status.client_position) {
        return text;
    }
    match (status.client_position.holders.first(), status.client_position.holders_total) {
        (None, _) => "nobody holds the lock at the moment".to_owned(),
        (Some(grant), 1) => {
            let (client, token) = (&grant.owner.client, grant.token);
            let since = to_wire::date(grant.granted_at_ms);
            let of = to_wire::principal(&grant.owner.principal).map(|name| format!(" of {name}"));
            let of = of.unwrap_or_default();
            format!("client {client}{of} holds the lock since {since} under token {token}")
        }
        (Some(_), total) => format!("{total} grants hold the lock"),
    }
}

/// Continues the sentence "the lock is free" with the requests that `run` refuses all the same.
fn describe_run(run: &Run<'_>, status: &WhyStatus) -> String {
    let mut text =
        format!(", but its job has already run: {}. A repeat is refused", run.beginning());
    if run.state() != RunState::Succeeded {
        text.push_str(", unless it has `until_success`");
    }
    if job_refuses_tries(status) {
        text.push_str(". For now, a request that is no run gets the lock only if it may wait");
    }
    text
}

fn describe_absence(status: &WhyStatus) -> String {
    match &status.subject.request {
        Some(id) => format!("no request {id} holds the lock or waits for it"),
        None => format!("{} neither holds the lock nor waits for it", subject(status)),
    }
}

fn describe_bound(status: &WhyStatus) -> String {
    match status.client_position.full() {
        Some(usage) => {
            let (name, used, max) = (setting(usage.bound), usage.used, usage.max);
            format!("a request would be refused: the limit {name} is reached ({used} of {max})")
        }
        None => "the lock is free, but a request without a wait would be refused".to_owned(),
    }
}
