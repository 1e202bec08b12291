//! Evaluates the policies for acquires and renewals, and runs those that they allow.
//!
//! [`Evaluator`] is the only way from the API to a grant: Clippy forbids the HTTP crate to call the
//! node's granting and renewing functions. [`PolicyStore`] follows and changes the replicated
//! policies. The sandbox that runs them is `leasehold_policy_host`.
//!
//! Policies run on the leader before the proposal, never in the state machine. That holds whether an
//! acquire came alone, in a batch or from another node. A waiter is evaluated again while it waits.
//!
//! - Every acquire compares the catalog's version, so it meets each change that was acknowledged before
//!   it. Its command carries the verdicts of the policies, and an approval that says what they saw.
//! - The core grants nothing on an outdated approval. A try is then evaluated again, and a waiter is
//!   evaluated at its turn (`waiter`).
//! - A repeat for a lock with a binding is proposed with the TTL cap `REPEAT_ONLY`, under which the
//!   core grants nothing new.
//! - A version that is still compiling refuses what it covers. A leader that cannot run an enforced
//!   version hands over to a voter that can (`store::lead`).

mod acquire;
mod batch;
mod denials;
mod input;
mod present;
mod quota_mutexes;
mod raise;
mod renew;
mod store;
mod terms;
mod waiter;

pub use store::PolicyStore;

use denials::Denials;
use leasehold_convert::problem;
use leasehold_core::command::Acquire;
use leasehold_core::outcome::Refusal;
use leasehold_node::{Failure, Node};
use leasehold_statistics::{LatencyForPolicies, Statistics};
use leasehold_util::metrics::Maker;
use leasehold_wire::api::Problem;
use prometheus::{IntCounter, IntGauge, Registry};
use quota_mutexes::QuotaMutexes;
use std::sync::Arc;
use std::time::Instant;

/// A value, or the problem that the client gets instead.
pub type Verdict<T = ()> = Result<T, Box<Problem<'static>>>;

/// Asks the policies about a request, and then the node.
#[expect(missing_debug_implementations, reason = "it holds compiled policies")]
pub struct Evaluator {
    node: Node,
    policies: Arc<PolicyStore>,
    quota_mutexes: QuotaMutexes,
    denials: Denials,
    latency: LatencyForPolicies,
    statistics: Arc<Statistics>,
    waiting: IntGauge,
    renewals_unevaluated: IntCounter,
}

impl Evaluator {
    /// Registers its metrics.
    pub fn new(
        node: Node,
        policies: &Arc<PolicyStore>,
        statistics: &Arc<Statistics>,
        registry: &Registry,
    ) -> prometheus::Result<Self> {
        let make = Maker(registry);
        policies.engine.count_verdicts_with(Box::new(statistics.verdict_counter()));
        Ok(Self {
            node,
            policies: Arc::clone(policies),
            quota_mutexes: QuotaMutexes::default(),
            denials: Denials::default(),
            latency: LatencyForPolicies::new(Instant::now()),
            statistics: Arc::clone(statistics),
            waiting: make
                .gauge("leasehold_http_waiting", "Requests that wait for a lock on this node.")?,
            renewals_unevaluated: make.counter(
                "leasehold_policy_renewals_unjudged_total",
                "Renewals that were allowed without a verdict because the policies took too long.",
            )?,
        })
    }

    /// Whether the catalog has a policy, or a change that the engine has not read yet.
    fn may_have_policies(&self) -> Result<bool, Failure> {
        // In this order: a node that is about to lead may not have applied the last change yet.
        if !self.node.is_leading() {
            return Err(Failure::NoLeader);
        }
        Ok(self.policies.is_behind() || self.policies.engine.is_active())
    }
}

/// Whether an unevaluated repeat turned out to be new: its id was forgotten before it was applied.
fn was_new(failure: &Failure) -> bool {
    matches!(failure, Failure::Refused(Refusal::TtlAboveCap { cap_ms: Acquire::REPEAT_ONLY }))
}

fn is_outdated(failure: &Failure) -> bool {
    matches!(failure, Failure::Refused(Refusal::Outdated(_)))
}

/// The answer to a request whose time is over before a verdict on it has held.
fn send_again() -> Problem<'static> {
    problem::of(Failure::Refused(Refusal::Outdated(None)))
}

fn retain_allowed<T, U>(operations: &mut Vec<T>, verdicts: &[Verdict<U>]) {
    let mut verdicts = verdicts.iter();
    operations.retain(|_| verdicts.next().is_some_and(Result::is_ok));
}

/// Puts the results of the allowed operations between the refusals.
fn merge<T, U>(
    verdicts: Vec<Verdict<U>>,
    results: Vec<Result<T, Failure>>,
    explain: fn(&mut Problem<'static>, &U),
) -> Vec<Verdict<T>> {
    let mut results = results.into_iter();
    let merged = verdicts.into_iter().filter_map(|verdict| match verdict {
        Ok(terms) => Some(results.next()?.map_err(|failure| {
            let mut problem = if was_new(&failure) { send_again() } else { problem::of(failure) };
            explain(&mut problem, &terms);
            Box::new(problem)
        })),
        Err(mut problem) => {
            problem::spread(&mut problem);
            Some(Err(problem))
        }
    });
    merged.collect()
}

#[cfg(test)]
mod order_tests;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
