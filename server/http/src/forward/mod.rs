//! Forwards a request from a follower to the leader, and returns the leader's response.
//!
//! The door (the checks in front of all handlers) decides which requests are forwarded, and the
//! node provides the transport. This module decides which requests are sent again after a failure,
//! and what the client is told.
//!
//! If the leader is lost after a request was sent, the request may or may not have taken effect. A
//! request that is safe to repeat is then sent to the next leader. That is true of every read, and
//! of a request with a request id on a route that takes an `Idempotency-Key`, such as an acquire.
//! Any other request gets `outcome_unknown`.
//!
//! Invariant: a request that may have taken effect is never reported as not run. Otherwise a client
//! could hold a lock without knowing it. A 429 or a 503 would claim that nothing was done, so after
//! such an attempt it is never passed on to the client.
//!
//! The request is forwarded with its trace id and with the time since it was received, so the
//! leader counts a grant's validity from the receipt on this node.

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

/// What forwarding needs from the node. It is a trait so that tests can fake the leader.
pub(crate) trait Forwarder: Send + Sync {
    fn leads(&self) -> bool;
    /// Who leads, as far as this node knows.
    fn leader(&self) -> Option<u64>;
    /// Like `leader`, but `None` if the leader is this node.
    fn other_leader(&self) -> Option<u64>;
    /// How far this node's state can be behind the leader's at most, if that is known.
    fn age(&self) -> Option<Duration>;
    /// Sends a request to the leader. Dropping the future cancels it there.
    fn forward(
        &self,
        request: Forwarded,
        priority: Priority,
    ) -> BoxFuture<'static, Result<ForwardedAnswer, Failure>>;
    /// Waits until a request that failed at the leader `before` is worth sending again, to a new
    /// leader or to the same one. Returns false if that does not happen in the time `within`.
    fn led_again(&self, before: u64, within: Duration) -> BoxFuture<'static, bool>;
    /// If the leader was lost a moment ago, returns a future that completes when the election ends.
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

/// How long a node that is shutting down waits for the responses to forwarded requests.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a request whose outcome is unknown waits for the next leader. It is longer than most
/// elections, and shorter than the clients' timeouts.
const NEXT_LEADER_WITHIN: Duration = Duration::from_secs(3);

/// How long a request that has not been sent yet waits for a running election. It is shorter than
/// the timeout of the client libraries' first attempt.
const ELECTION_WITHIN: Duration = Duration::from_secs(1);

/// Delays a request until a running election ends. That serves it sooner than a refusal and the
/// client's retry would. The delay takes at most half of the time to the client's deadline, so that
/// the rest is left for the work, or for a retry on another node.
pub(crate) async fn await_election(forwarder: &dyn Forwarder, call: Call) {
    let Some(election) = forwarder.election() else { return };
    let half = call.deadline.map(|at| at.saturating_duration_since(call.received) / 2);
    let until = call.received + half.unwrap_or(Duration::MAX).min(ELECTION_WITHIN);
    // A timeout is no error: the request then goes on as it would have without the wait.
    let _ = tokio::time::timeout_at(until.into(), election).await;
}

/// The result of forwarding.
pub(crate) enum Relayed {
    Answered(Answer),
    /// The request must be handled on this node. Either this node has become the leader, or it
    /// knows no leader, which the handler will report. With `may_have_run`, an earlier attempt on
    /// another node may have taken effect.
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

/// Sends a request to the leader. It is sent again if it certainly was not delivered and the leader
/// has changed, or if its outcome is unknown and a repeat is safe.
async fn send(
    forwarder: &dyn Forwarder,
    request: &Request<'_>,
    mut leader: u64,
) -> Result<Relayed, Failure> {
    let unknown = || Failure::OutcomeUnknown { request_id: None };
    let priority = if request.class().goes_first() { Priority::First } else { Priority::Ordinary };
    // When to give up. It is set once an attempt may have taken effect.
    let mut retry_until: Option<Instant> = None;
    loop {
        let result = forwarder.forward(forwarded(request), priority).await;
        if matches!(result, Err(Failure::NoLeader)) {
            await_election(forwarder, request.call).await;
        }
        match result {
            // A 429 or a 503 says only that this attempt had no effect, and nothing about the
            // earlier one. So keep trying.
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

/// How long to wait for the next leader, which is never beyond the client's deadline.
fn next_leader_timeout(request: &Request<'_>) -> Duration {
    let deadline = request.call.deadline;
    let left = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
    left.map_or(NEXT_LEADER_WITHIN, |left| left.min(NEXT_LEADER_WITHIN))
}

/// Whether a request whose outcome is unknown may be sent again. A release may not, although its
/// repeat would do no harm: the client would get the result of the repeat instead of the result of
/// its own release.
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

/// Builds the message for the leader. It has only the headers that the leader needs, and the
/// authenticated caller in place of its credential.
fn forwarded(request: &Request<'_>) -> Forwarded {
    let (head, caller, now) = (request.head, &request.caller, Instant::now());
    let pair = |name: &HeaderName, it: &HeaderValue| (name.to_string(), it.as_bytes().to_vec());
    let kept = head.headers.iter().filter(|(name, _)| match name.as_str() {
        "idempotency-key" | "last-event-id" | "if-match" | "if-none-match" => true,
        // A `tracestate` belongs to the client's trace, so it is dropped if the trace began on this
        // node.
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

/// The error for a request that the leader did not answer. A read changes nothing, so it is never
/// reported as `outcome_unknown`.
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
