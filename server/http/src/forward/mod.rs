//! Forwards requests to the leader.
//!
//! The door decides which requests are forwarded, and the node provides the transport. This module
//! decides what is sent again and how failures are reported. If the leader is lost, the outcome is
//! unknown: a repeatable request goes to the next leader, and any other gets `outcome_unknown`.
//!
//! Every read is repeatable, and so is an acquire that has a request id. A request that may have run is never reported
//! as not run. It is forwarded unchanged, with its age and its trace id, so the leader counts its
//! validity from the first receipt.

use crate::answer::Answer;
use crate::bounds::Bounds;
use crate::metrics::Metrics;
use crate::request::Request;
use crate::request::deadline::overdue;
use crate::request::head::{self, TRACE_PARENT};
use actix_web::http::header::{HeaderName, HeaderValue, VIA};
use futures_util::future::BoxFuture;
use leasehold_access::Access;
use leasehold_convert::{ApiError, problem};
use leasehold_node::{Call, Failure, Forwarded, ForwardedAnswer, Node, Priority};
use std::time::{Duration, Instant};

/// The node's view of the leader. Tests replace it.
pub(crate) trait Forwarder: Send + Sync {
    fn leads(&self) -> bool;
    /// Who leads, as far as this node knows.
    fn leader(&self) -> Option<u64>;
    /// The same, unless it is this node.
    fn other_leader(&self) -> Option<u64>;
    /// The upper bound on this node's staleness, if known.
    fn age(&self) -> Option<Duration>;
    /// Sends a request to the leader. Dropping the future cancels it there.
    fn forward(
        &self,
        request: Forwarded,
        priority: Priority,
    ) -> BoxFuture<'static, Result<ForwardedAnswer, Failure>>;
    /// Waits until a leader, new or `before` again, can be tried. False on time-out.
    fn led_again(&self, before: u64, within: Duration) -> BoxFuture<'static, bool>;
    /// The end of the election, if the leader was lost a moment ago.
    fn election(&self) -> Option<BoxFuture<'static, ()>>;
}

impl Forwarder for Node {
    fn leads(&self) -> bool {
        self.is_leading()
    }

    fn leader(&self) -> Option<u64> {
        Self::leader(self)
    }

    fn other_leader(&self) -> Option<u64> {
        Self::leader(self).filter(|leader| *leader != self.id())
    }

    fn age(&self) -> Option<Duration> {
        Self::age(self)
    }

    fn forward(
        &self,
        request: Forwarded,
        priority: Priority,
    ) -> BoxFuture<'static, Result<ForwardedAnswer, Failure>> {
        let node = self.clone();
        Box::pin(async move { Self::forward(&node, request, priority).await })
    }

    fn led_again(&self, before: u64, within: Duration) -> BoxFuture<'static, bool> {
        let node = self.clone();
        Box::pin(async move { Self::led_again(&node, before, within).await })
    }

    fn election(&self) -> Option<BoxFuture<'static, ()>> {
        Self::election(self)
    }
}

/// How long a draining node waits for the answers to forwarded requests.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a request waits for the next leader: above most elections, below client time-outs.
const NEXT_LEADER_WITHIN: Duration = Duration::from_secs(3);

/// How long a request that was not sent waits for an election. The clients' first attempt takes longer.
const ELECTION_WITHIN: Duration = Duration::from_secs(1);

/// Keeps a request until a running election ends, which is sooner than its client would be back.
/// Half of its time is left for the work, or for another node.
pub(crate) async fn await_election(forwarder: &dyn Forwarder, call: Call) {
    let Some(election) = forwarder.election() else { return };
    let half = call.deadline.map(|at| at.saturating_duration_since(call.received) / 2);
    let until = call.received + half.unwrap_or(Duration::MAX).min(ELECTION_WITHIN);
    // Afterwards the request fares as it would have without the wait.
    let _ = tokio::time::timeout_at(until.into(), election).await;
}

/// The result of forwarding.
pub(crate) enum Relayed {
    Answered(Answer),
    /// This node has become the leader, or knows none, which its handler reports. With
    /// `may_have_run`, an earlier attempt may have taken effect.
    Here {
        may_have_run: bool,
    },
}

/// Forwards a request and waits for its answer.
pub(crate) async fn to_leader(
    forwarder: &dyn Forwarder,
    metrics: &Metrics,
    bounds: &Bounds,
    request: &Request<'_>,
) -> Result<Relayed, ApiError> {
    await_election(forwarder, request.call).await;
    let Some(leader) = forwarder.other_leader() else {
        return Ok(Relayed::Here { may_have_run: false });
    };
    let mut counted = metrics.count_forward();
    let stopped = async {
        bounds.draining().await;
        tokio::time::sleep(STOP_TIMEOUT).await;
    };
    let result = tokio::select! {
        biased;
        result = send(forwarder, request, leader) => result,
        () = stopped => Err(Failure::OutcomeUnknown { request_id: None }),
        () = overdue(request.call.deadline) => Err(Failure::OutcomeUnknown { request_id: None }),
    };
    counted.ended(match &result {
        Ok(Relayed::Answered(_)) => "answered",
        Ok(Relayed::Here { .. }) | Err(Failure::OutcomeUnknown { .. }) => "no_answer",
        Err(_) => "not_sent",
    });
    result.map_err(|failure| unanswered(request, failure))
}

/// Sends a request once, or until it is answered if it is repeatable.
async fn send(
    forwarder: &dyn Forwarder,
    request: &Request<'_>,
    mut leader: u64,
) -> Result<Relayed, Failure> {
    let unknown = || Failure::OutcomeUnknown { request_id: None };
    let priority = if request.class().goes_first() { Priority::First } else { Priority::Ordinary };
    // Set once an attempt may have taken effect.
    let mut retry_until: Option<Instant> = None;
    loop {
        let result = forwarder.forward(forwarded(request), priority).await;
        if matches!(result, Err(Failure::NoLeader)) {
            await_election(forwarder, request.call).await;
        }
        match result {
            // These say nothing about the earlier attempt.
            Ok(answer) if retry_until.is_some() && matches!(answer.status, 429 | 503) => {}
            Ok(answer) => {
                let answer = Answer::of_leader(answer);
                return Ok(Relayed::Answered(answer.led_by(Some(leader))));
            }
            Err(Failure::OutcomeUnknown { .. }) if is_safe_to_repeat(request) => {
                retry_until = Some(Instant::now() + next_leader_timeout(request));
            }
            Err(failure @ Failure::OutcomeUnknown { .. }) => return Err(failure),
            Err(_) if retry_until.is_some() => {}
            // Nothing was sent, and the leader may have changed.
            Err(_) if forwarder.leads() => return Ok(Relayed::Here { may_have_run: false }),
            Err(failure) => match forwarder.leader().filter(|now| *now != leader) {
                Some(now) => {
                    leader = now;
                    continue;
                }
                None => return Err(failure),
            },
        }
        let left = retry_until.map(|ends| ends.saturating_duration_since(Instant::now()));
        let left = left.filter(|left| !left.is_zero()).ok_or_else(unknown)?;
        if !forwarder.led_again(leader, left).await {
            return Err(unknown());
        }
        if forwarder.leads() {
            return Ok(Relayed::Here { may_have_run: true });
        }
        leader = forwarder.leader().unwrap_or(leader);
    }
}

/// How long to wait for a leader.
fn next_leader_timeout(request: &Request<'_>) -> Duration {
    let deadline = request.call.deadline;
    let left = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
    left.map_or(NEXT_LEADER_WITHIN, |left| left.min(NEXT_LEADER_WITHIN))
}

/// Not a release, although its repeat is harmless: the client would get the repeat's result.
fn is_safe_to_repeat(request: &Request<'_>) -> bool {
    let route = request.route;
    route.is_read() || route.reads("idempotency-key") && request.request_id().is_some()
}

/// Turns a 429 or a 503 into an unknown outcome, because an earlier attempt may have taken effect.
pub(crate) fn keep_outcome_unknown(request: &Request<'_>, error: ApiError) -> ApiError {
    if matches!(error.problem.status, 429 | 503) {
        return unanswered(request, Failure::OutcomeUnknown { request_id: None });
    }
    error
}

fn forwarded(request: &Request<'_>) -> Forwarded {
    let (head, caller, now) = (request.head, &request.caller, Instant::now());
    let pair = |name: &HeaderName, it: &HeaderValue| (name.to_string(), it.as_bytes().to_vec());
    let kept = head.headers.iter().filter(|(name, _)| match name.as_str() {
        "idempotency-key" | "last-event-id" | "if-match" | "if-none-match" => true,
        // A state belongs to the client's trace, not to one that began here.
        "tracestate" => head::trace_parent(head).is_some(),
        other => request.route.reads(other),
    });
    let mut headers: Vec<_> = kept.map(|(name, value)| pair(name, value)).collect();
    if head::is_proxied(head) {
        headers.push(pair(&VIA, &HeaderValue::from_static("1.1 proxy")));
    }
    headers.push(pair(&TRACE_PARENT, &request.trace.header()));
    Forwarded {
        method: head.method.as_str().to_owned(),
        target: head.uri.path_and_query().map_or("/", |target| target.as_str()).to_owned(),
        headers,
        body: request.body.clone(),
        principal: caller.principal.as_str().to_owned(),
        role: Access::role_for_peer(caller),
        source: caller.source,
        elapsed: now.saturating_duration_since(request.call.received),
        remaining: request.call.deadline.map(|deadline| deadline.saturating_duration_since(now)),
    }
}

/// The fault for a request that the leader did not answer.
fn unanswered(request: &Request<'_>, failure: Failure) -> ApiError {
    match failure {
        Failure::OutcomeUnknown { .. } if request.route.is_read() => {
            problem::leader_silent().into()
        }
        Failure::OutcomeUnknown { request_id } => {
            Failure::OutcomeUnknown { request_id: request_id.or_else(|| request.request_id()) }
                .into()
        }
        other => other.into(),
    }
}

#[cfg(test)]
mod tests;
