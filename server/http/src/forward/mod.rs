//! Forwards requests to the leader.
//!
//! The node provides the transport. This module decides what is forwarded and how failures are
//! reported. If the leader is lost, the outcome is unknown: a repeatable request goes to the next
//! leader, and any other gets `outcome_unknown`.

pub(crate) mod inbound;

use crate::app::App;
use crate::failure::{self, Fault};
use crate::handlers::acquire;
use crate::request::deadline::overdue;
use crate::request::head::Head;
use crate::request::{Request, query};
use crate::routes::{Answers, Effect, Repeat, Route};
use futures_util::future::BoxFuture;
use leasehold_core::RequestId;
use leasehold_node::{Failure, Forwarded, ForwardedAnswer, Node};
use leasehold_wire::parse::without_bom;
use serde::Deserialize;
use std::borrow::Cow;
use std::time::{Duration, Instant};

/// The node's view of the leader. Tests replace it.
pub(crate) trait Forwarder: Send + Sync {
    fn leads(&self) -> bool;
    /// Who leads, as far as this node knows.
    fn leader(&self) -> Option<u64>;
    /// The upper bound on this node's staleness, if known.
    fn age(&self) -> Option<Duration>;
    /// Sends a request to the leader. Dropping the future cancels it there.
    fn forward(&self, request: Forwarded) -> BoxFuture<'static, Result<ForwardedAnswer, Failure>>;
    /// Waits until a leader, new or `before` again, can be tried. False on time-out.
    fn led_again(&self, before: u64, within: Duration) -> BoxFuture<'static, bool>;
}

impl Forwarder for Node {
    fn leads(&self) -> bool {
        self.is_leading()
    }

    fn leader(&self) -> Option<u64> {
        Self::leader(self)
    }

    fn age(&self) -> Option<Duration> {
        Self::age(self)
    }

    fn forward(&self, request: Forwarded) -> BoxFuture<'static, Result<ForwardedAnswer, Failure>> {
        let node = self.clone();
        Box::pin(async move { Self::forward(&node, request).await })
    }

    fn led_again(&self, before: u64, within: Duration) -> BoxFuture<'static, bool> {
        let node = self.clone();
        Box::pin(async move { Self::led_again(&node, before, within).await })
    }
}

/// How long a draining node waits for the answers to forwarded requests.
const STOP_PATIENCE: Duration = Duration::from_secs(1);
/// How long a request waits for the next leader: above most elections, below client time-outs.
const NEXT_LEADER_WITHIN: Duration = Duration::from_secs(3);

pub(crate) fn needs_leader(route: &Route, head: &Head) -> bool {
    match route.answers {
        Answers::Here => false,
        Answers::Leader => true,
        Answers::Either => !query::says_stale(head.query_string()),
    }
}

/// The node to forward to. Without a known leader the local handler runs and reports that.
pub(crate) fn remote_leader(app: &App, route: &Route, head: &Head) -> Option<u64> {
    if !needs_leader(route, head) || app.forwarder.leads() {
        return None;
    }
    app.forwarder.leader().filter(|leader| *leader != app.node.id())
}

/// The result of forwarding.
pub(crate) enum Relayed {
    Answered {
        leader: u64,
        answer: ForwardedAnswer,
    },
    /// This node has become the leader. With `doubt`, an earlier attempt may have taken effect.
    Here {
        doubt: bool,
    },
}

/// Forwards a request and waits for its answer.
pub(crate) async fn to_leader(request: &Request, leader: u64) -> Result<Relayed, Fault> {
    let mut counted = request.app.metrics.count_forward();
    let result = tokio::select! {
        biased;
        result = send(request, leader) => result,
        () = stopped(&request.app) => Err(Failure::OutcomeUnknown { request_id: None }),
        () = overdue(request.call.deadline) => Err(Failure::OutcomeUnknown { request_id: None }),
    };
    counted.ended(match &result {
        Ok(Relayed::Answered { .. }) => "answered",
        Ok(Relayed::Here { .. }) | Err(Failure::OutcomeUnknown { .. }) => "no_answer",
        Err(_) => "not_sent",
    });
    result.map_err(|failure| unanswered(request, failure))
}

/// Sends a request once, or until it is answered if it is repeatable.
async fn send(request: &Request, mut leader: u64) -> Result<Relayed, Failure> {
    let unknown = || Failure::OutcomeUnknown { request_id: None };
    let forwarder = &request.app.forwarder;
    // Set once an attempt may have taken effect.
    let mut doubt_ends: Option<Instant> = None;
    loop {
        let result = forwarder.forward(forwarded(request)).await;
        match result {
            // A 503 says nothing about the earlier attempt.
            Ok(answer) if doubt_ends.is_some() && answer.status == 503 => {}
            Ok(answer) => return Ok(Relayed::Answered { leader, answer }),
            Err(Failure::OutcomeUnknown { .. }) if is_safe_to_repeat(request) => {
                doubt_ends = Some(Instant::now() + patience(request));
            }
            Err(failure @ Failure::OutcomeUnknown { .. }) => return Err(failure),
            Err(_) if doubt_ends.is_some() => {}
            // Nothing was sent, and the leader may have changed.
            Err(_) if forwarder.leads() => return Ok(Relayed::Here { doubt: false }),
            Err(failure) => match forwarder.leader().filter(|now| *now != leader) {
                Some(now) => {
                    leader = now;
                    continue;
                }
                None => return Err(failure),
            },
        }
        let left = doubt_ends.map(|ends| ends.saturating_duration_since(Instant::now()));
        let left = left.filter(|left| !left.is_zero()).ok_or_else(unknown)?;
        if !forwarder.led_again(leader, left).await {
            return Err(unknown());
        }
        if forwarder.leads() {
            return Ok(Relayed::Here { doubt: true });
        }
        leader = forwarder.leader().unwrap_or(leader);
    }
}

/// How long to wait for a leader.
fn patience(request: &Request) -> Duration {
    let deadline = request.call.deadline;
    let left = deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
    left.map_or(NEXT_LEADER_WITHIN, |left| left.min(NEXT_LEADER_WITHIN))
}

fn is_safe_to_repeat(request: &Request) -> bool {
    match request.route.repeat {
        Repeat::Always => true,
        Repeat::WithId => request_id_of(request).is_some(),
        Repeat::Never => false,
    }
}

/// Turns a 503 into an unknown outcome, because an earlier attempt may have taken effect.
pub(crate) fn keep_doubt(request: &Request, fault: Fault) -> Fault {
    if fault.problem.status == 503 {
        return unanswered(request, Failure::OutcomeUnknown { request_id: None });
    }
    fault
}

/// Returns a moment after the node began to stop.
async fn stopped(app: &App) {
    let mut stopping = app.stop_signal();
    // This cannot fail: `app` holds the sender.
    let _ = stopping.wait_for(|stopping| *stopping).await;
    tokio::time::sleep(STOP_PATIENCE).await;
}

fn forwarded(request: &Request) -> Forwarded {
    let (head, caller) = (&request.head, &request.caller);
    let now = Instant::now();
    let headers = head.headers.iter();
    Forwarded {
        method: head.method.as_str().to_owned(),
        target: head.uri.path_and_query().map_or("/", |target| target.as_str()).to_owned(),
        headers: headers
            .map(|(name, value)| (name.as_str().to_owned(), value.as_bytes().to_vec()))
            .collect(),
        body: request.body.clone(),
        principal: caller.principal.as_str().to_owned(),
        role: caller.role.as_str().to_owned(),
        source: caller.source,
        elapsed: now.saturating_duration_since(request.call.received),
        remaining: request.call.deadline.map(|deadline| deadline.saturating_duration_since(now)),
    }
}

/// The fault for a request that the leader did not answer.
fn unanswered(request: &Request, failure: Failure) -> Fault {
    match failure {
        Failure::OutcomeUnknown { .. } if request.route.effect == Effect::Read => {
            failure::leader_silent().into()
        }
        Failure::OutcomeUnknown { request_id } => {
            Failure::OutcomeUnknown { request_id: request_id.or_else(|| request_id_of(request)) }
                .into()
        }
        other => other.into(),
    }
}

/// The only field that a forwarding node reads.
#[derive(Deserialize)]
struct Named<'a> {
    #[serde(borrow)]
    request_id: Cow<'a, str>,
}

/// The request id from the body or the header. The leader validates the rest.
pub(crate) fn request_id_of(request: &Request) -> Option<RequestId> {
    let named = serde_json::from_slice::<Named<'_>>(without_bom(&request.body)).ok();
    let key = acquire::idempotency_key(&request.head, None).ok().flatten();
    RequestId::parse(&named.map(|named| named.request_id).or(key)?).ok()
}

#[cfg(test)]
mod tests;
