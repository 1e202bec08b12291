//! Admits and runs one acquire.

use super::renew::Renewals;
use super::turns::Turn;
use super::{admit, judge};
use crate::failure::Fault;
use crate::request::Request;
use leasehold_core::command::Acquire;
use leasehold_node::{Failure, Granted};
use leasehold_util::metrics::GaugeGuard;
use leasehold_wire::Code;
use std::time::Instant;

pub(crate) async fn acquire(
    request: &Request,
    mut acquire: Acquire,
    mut wait_ms: u64,
) -> Result<Granted, Fault> {
    admit(request, &mut acquire, &mut wait_ms).await?;
    if judge::has_catalog(request.node())? {
        // Boxed, so that the future of an acquire without policies stays small.
        return Box::pin(judged(request, acquire, wait_ms)).await;
    }
    Ok(propose(request, acquire, wait_ms, Vec::new()).await?)
}

async fn judged(request: &Request, mut acquire: Acquire, wait_ms: u64) -> Result<Granted, Fault> {
    let (app, node) = (&request.app, request.node());
    app.policies.sync(node).await?;
    if let Some(mut renewals) = Renewals::begin(request).await? {
        renewals.repeat(&acquire).await?;
    }
    let Some(chain) = judge::chain(request, &acquire) else {
        return Ok(timed(request, acquire, wait_ms, Vec::new()).await?);
    };
    if let Some(granted) = unjudged(request, &acquire, wait_ms).await? {
        return Ok(granted);
    }
    judge::await_compile(request, &chain).await;
    let turn = if chain.enforces() { app.turns.take(&[&acquire.owner]).await } else { Vec::new() };
    let terms = match judge::acquire(request, chain, &mut acquire, wait_ms, 0).await {
        Ok(terms) => terms,
        Err(problem) => {
            drop(turn);
            // A denial is final, so it must not answer the repeat of a request that is in flight.
            if problem.code == Code::PolicyDenied && node.will_remember(&acquire).await {
                return unjudged(request, &acquire, wait_ms).await?.ok_or_else(|| problem.into());
            }
            return Err(problem.into());
        }
    };
    let wait_ms = terms.wait_ms.unwrap_or(wait_ms);
    timed(request, acquire, wait_ms, turn).await.map_err(|failure| {
        let mut fault = Fault::from(failure);
        judge::name_cause(&mut fault.problem, &terms);
        fault
    })
}

/// Runs an acquire that needs no judging; `None` if it does need it.
async fn unjudged(
    request: &Request,
    acquire: &Acquire,
    wait_ms: u64,
) -> Result<Option<Granted>, Failure> {
    let Some(cap_ms) = judge::unjudged_cap(request.node(), acquire) else { return Ok(None) };
    let capped = Acquire { ttl_cap_ms: Some(cap_ms), ..acquire.clone() };
    match propose(request, capped, wait_ms, Vec::new()).await {
        Err(failure) if judge::was_new(&failure) => Ok(None),
        answer => answer.map(Some),
    }
}

/// Measures from the proposal on: no slow client or policy can raise the latency that others see.
async fn timed(
    request: &Request,
    acquire: Acquire,
    wait_ms: u64,
    turn: Vec<Turn>,
) -> Result<Granted, Failure> {
    let mut since = Instant::now();
    let granted = propose(request, acquire, wait_ms, turn).await?;
    if granted.grant.ticket.is_some() {
        since = since.max(request.call.received + granted.waited);
    }
    let now = Instant::now();
    request.app.latency.record(now - since, now);
    Ok(granted)
}

#[expect(clippy::disallowed_methods, reason = "the acquire is admitted first")]
async fn propose(
    request: &Request,
    acquire: Acquire,
    wait_ms: u64,
    turn: Vec<Turn>,
) -> Result<Granted, Failure> {
    let _waiting = (wait_ms > 0).then(|| GaugeGuard::new(&request.app.metrics.waiting));
    request.node().acquire_in_turn(request.call, acquire, wait_ms, turn).await
}
