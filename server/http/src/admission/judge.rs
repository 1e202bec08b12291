//! Asks the policies about one acquire, and writes their terms into its command.

use super::{Verdict, input};
use crate::request::Request;
use leasehold_core::command::{Acquire, PolicyVerdict};
use leasehold_core::outcome::Refusal;
use leasehold_node::{Failure, Node};
use leasehold_policy_host::{Admitted, Chain, Ruling};
use leasehold_wire::{Code, PolicyInput, PolicyOperation, Problem, Stage};
use std::time::{Duration, Instant};

/// How long a request waits for an enforced version that is being compiled.
const COMPILE_WAIT: Duration = Duration::from_secs(2);

/// Whether the cluster ever had a policy.
pub(super) fn has_catalog(node: &Node) -> Result<bool, Failure> {
    // In this order: a node that is about to lead may not have applied the last change yet.
    if node.is_leading() { Ok(node.catalog_version() > 0) } else { Err(Failure::NoLeader) }
}

pub(super) fn chain(request: &Request, acquire: &Acquire) -> Option<Chain> {
    request.app.policies.engine.chain(acquire.resource.as_str(), PolicyOperation::Acquire)
}

/// The TTL cap for an acquire that needs no judging; under it the core grants nothing new. It is 0
/// for a repeat. For a dead lease it is 1, because the node refuses 0 before it looks at the lease.
pub(super) fn unjudged_cap(node: &Node, acquire: &Acquire) -> Option<u64> {
    if node.remembers(acquire) {
        return Some(0);
    }
    input::ttl_ms(node, acquire).is_none().then_some(1)
}

/// Whether an unjudged acquire turned out to be new: its id was forgotten before it was applied.
pub(super) fn was_new(failure: &Failure) -> bool {
    matches!(failure, Failure::Refused(Refusal::TtlAboveCap { cap_ms: 0 }))
}

pub(super) async fn await_compile(request: &Request, chain: &Chain) {
    if chain.is_compiling() {
        let until = request.call.received + COMPILE_WAIT;
        let until = request.call.deadline.map_or(until, |deadline| deadline.min(until));
        // After that the acquire is refused, whatever the binding's failure mode.
        let _ = tokio::time::timeout_at(until.into(), chain.compiled()).await;
    }
}

/// Judges an acquire. Its client has `earlier` admitted ones that the node does not know yet.
pub(super) async fn acquire(
    request: &Request,
    chain: Chain,
    acquire: &mut Acquire,
    wait_ms: u64,
    earlier: u32,
) -> Verdict<Admitted> {
    let mut input = input::of_acquire(request, acquire, wait_ms);
    input.load.client_held = input.load.client_held.saturating_add(earlier);
    let judged_ttl_ms = input.request.ttl_ms;
    let mut terms = run(request, chain, input).await?;
    if !terms.verdicts.is_empty() {
        // Otherwise a renewal could raise the TTL to one that a policy would have denied.
        terms.ttl_cap_ms.get_or_insert(judged_ttl_ms);
    }
    acquire.ttl_cap_ms = ttl_cap_ms(request, &terms).into_iter().chain(acquire.ttl_cap_ms).min();
    acquire.priority = terms.priority.unwrap_or(acquire.priority);
    // A repeat is not judged, so a kept place would undo a shortened wait.
    acquire.keep_place &= terms.wait_ms.is_none();
    if !terms.verdicts.is_empty() {
        let record =
            |Ruling { policy, version, verdict }| PolicyVerdict { name: policy, version, verdict };
        acquire.policies = Some(terms.verdicts.drain(..).map(record).collect());
    }
    Ok(terms)
}

/// Runs a chain, and times it if it has a policy.
pub(super) async fn run(request: &Request, chain: Chain, input: PolicyInput) -> Verdict<Admitted> {
    let began = (!chain.is_empty()).then(Instant::now);
    let verdict = request.app.policies.judge(chain, input).await;
    if let Some(began) = began {
        request.app.telemetry.recorder.stage(Stage::Policy, began.elapsed());
    }
    verdict
}

/// No policy gets a lease below the shortest TTL.
pub(super) fn ttl_cap_ms(request: &Request, terms: &Admitted) -> Option<u64> {
    terms.ttl_cap_ms.map(|cap_ms| cap_ms.max(request.node().limits().ttl_min_ms))
}

/// Names the policy whose terms led to a refusal by the node.
pub(super) fn name_cause(problem: &mut Problem<'static>, terms: &Admitted) {
    let cause = match problem.code {
        Code::PolicyDenied => terms.ttl_by.as_ref(),
        Code::Held | Code::WaitTimeout => terms.wait_by.as_ref(),
        _ => None,
    };
    let Some(Ruling { policy, version, .. }) = cause else { return };
    let term = match terms.wait_ms.filter(|_| problem.code != Code::PolicyDenied) {
        Some(wait_ms) => format!("shortened the wait to {wait_ms} ms"),
        None => "set that limit".to_owned(),
    };
    problem.detail = format!("{}; policy {policy} version {version} {term}", problem.detail).into();
    problem.policy = Some(policy.to_string().into());
    problem.version = Some(version.to_string().into());
}
