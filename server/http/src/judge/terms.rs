//! Asks the policies about one acquire, and writes their terms into its command.

use super::{Judge, Verdict};
use leasehold_core::command::{Acquire, PolicyVerdict};
use leasehold_node::Call;
use leasehold_policy_host::{Chain, Ruling, Terms};
use leasehold_wire::{Code, PolicyInput, Problem, Stage};
use std::time::Instant;

impl Judge {
    /// Its client has `earlier` allowed acquires that the node does not know yet.
    pub(super) async fn terms(
        &self,
        call: Call,
        chain: Chain,
        acquire: &mut Acquire,
        wait_ms: u64,
        earlier: u32,
    ) -> Verdict<Terms> {
        let mut input = self.input_of_acquire(call, acquire, wait_ms);
        input.load.client_held = input.load.client_held.saturating_add(earlier);
        let judged_ttl_ms = input.request.ttl_ms;
        let mut terms = self.run(chain, input).await?;
        if !terms.verdicts.is_empty() {
            // Otherwise a renewal could raise the TTL to one that a policy would have denied.
            terms.ttl_cap_ms.get_or_insert(judged_ttl_ms);
            let record = |Ruling { policy, version, verdict }| PolicyVerdict {
                name: policy,
                version,
                verdict,
            };
            acquire.policies = Some(terms.verdicts.drain(..).map(record).collect());
        }
        acquire.ttl_cap_ms = self.ttl_cap_ms(&terms);
        acquire.priority = terms.priority.unwrap_or(acquire.priority);
        // A repeat is not judged, so a kept place would undo a shortened wait.
        acquire.keep_place &= terms.wait_ms.is_none();
        Ok(terms)
    }

    /// Runs a chain, and times it if it has a policy.
    pub(super) async fn run(&self, chain: Chain, input: PolicyInput) -> Verdict<Terms> {
        let began = (!chain.is_empty()).then(Instant::now);
        let verdict = self.policies.judge(chain, input).await;
        if let Some(began) = began {
            self.recorder.stage(Stage::Policy, began.elapsed());
        }
        verdict
    }

    /// No policy gets a lease below the shortest TTL.
    pub(super) fn ttl_cap_ms(&self, terms: &Terms) -> Option<u64> {
        terms.ttl_cap_ms.map(|cap_ms| cap_ms.max(self.node.limits().ttl_min_ms))
    }
}

/// Names the policy whose terms led to a refusal by the node.
pub(super) fn name_cause(problem: &mut Problem<'static>, terms: &Terms) {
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
