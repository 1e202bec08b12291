//! Admits and runs one acquire.

use super::{admit, judge, turns};
use crate::failure::Fault;
use crate::request::Request;
use leasehold_core::command::Acquire;
use leasehold_node::{Failure, Granted};
use leasehold_util::metrics::GaugeGuard;
use std::time::{Duration, Instant};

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
    Ok(propose(request, acquire, wait_ms).await?)
}

async fn judged(request: &Request, mut acquire: Acquire, wait_ms: u64) -> Result<Granted, Fault> {
    let (app, node) = (&request.app, request.node());
    app.policies.sync(node).await?;
    let Some(chain) = judge::chain(request, &acquire) else {
        return Ok(timed(request, acquire, wait_ms).await?);
    };
    if let Some(cap_ms) = judge::unjudged_cap(node, &acquire) {
        let unjudged = Acquire { ttl_cap_ms: Some(cap_ms), ..acquire.clone() };
        match propose(request, unjudged, wait_ms).await {
            Err(failure) if judge::was_new(&failure) => {}
            answer => return Ok(answer?),
        }
    }
    judge::await_compile(request, &chain).await;
    let turn = if chain.enforces() { app.turns.take(&[&acquire.owner]).await } else { Vec::new() };
    let terms = judge::acquire(request, chain, &mut acquire, wait_ms, 0).await?;
    let wait_ms = terms.wait_ms.unwrap_or(wait_ms);
    turns::hand_over(turn, timed(request, acquire, wait_ms)).await.map_err(|failure| {
        let mut fault = Fault::from(failure);
        judge::name_cause(&mut fault.problem, &terms);
        fault
    })
}

/// Measures from the proposal on: no slow client or policy can raise the latency that others see.
async fn timed(request: &Request, acquire: Acquire, wait_ms: u64) -> Result<Granted, Failure> {
    let mut since = Instant::now();
    let granted = propose(request, acquire, wait_ms).await?;
    if granted.grant.ticket.is_some() {
        since = since.max(request.call.received + Duration::from_millis(granted.waited_ms));
    }
    let now = Instant::now();
    request.app.latency.record(now - since, now);
    Ok(granted)
}

#[expect(clippy::disallowed_methods, reason = "the acquire is admitted first")]
async fn propose(request: &Request, acquire: Acquire, wait_ms: u64) -> Result<Granted, Failure> {
    let _waiting = (wait_ms > 0).then(|| GaugeGuard::new(&request.app.metrics.waiting));
    request.node().acquire(request.call, acquire, wait_ms).await
}
