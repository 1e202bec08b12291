//! Evaluates the policies for acquires and renewals, and passes the allowed requests to the node.
//!
//! [`Evaluator`] is the only way from the API to a grant: Clippy forbids the HTTP crate to call the
//! node's granting and renewing functions. [`PolicyStore`] reads and changes the policies and their
//! *bindings*, which apply a policy to the locks that match a pattern. Both are stored in the
//! replicated *catalog*. The sandbox that runs the policies is `leasehold_policy_host`.
//!
//! Policies run on the leader before it proposes a command, and never in the state machine. That
//! holds whether an acquire came alone, in a batch or from another node. These rules keep a request
//! from getting a lock that the enforced policies would refuse:
//!
//! - Every acquire first checks that the policy engine has read the newest catalog, so it meets
//!   each change that was acknowledged before it. Its command carries the verdicts of the policies,
//!   and an *approval* that says what they saw.
//! - The state machine grants nothing if the approval is outdated, for example because a binding
//!   has changed since. A request that does not wait is then evaluated again at once, and a waiter
//!   is evaluated again at its turn (see the module `waiter`).
//! - A *repeat*, which is a request with an id that the node already knows, is not evaluated as a
//!   new acquire. If its lock has a binding, it is proposed with the TTL cap `REPEAT_ONLY`, under
//!   which the state machine grants nothing new.
//! - While an enforced policy is still compiling, the acquires that it covers are refused. A leader
//!   that cannot run an enforced policy hands over to a voter that can (see `store::lead`).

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

/// A value, or the error response that the client gets instead.
pub type Verdict<T = ()> = Result<T, Box<Problem<'static>>>;

/// Runs the policies on a request, and passes it to the node if they allow it.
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
    /// Registers the evaluator's metrics, and makes the policy engine count its verdicts in
    /// `statistics`.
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

    /// Whether a policy may apply to requests: the engine has one, or the catalog has a change that
    /// the engine has not read yet. Fails if this node does not lead.
    fn may_have_policies(&self) -> Result<bool, Failure> {
        // Check the leadership first. A node that is about to lead may not have applied the last
        // change of the catalog yet, and would wrongly find no policy.
        if !self.node.is_leading() {
            return Err(Failure::NoLeader);
        }
        Ok(self.policies.is_behind() || self.policies.engine.is_active())
    }
}

/// Whether a request that was proposed as a repeat, without being evaluated, turned out to be new
/// because its id was forgotten before its command was applied.
fn was_new(failure: &Failure) -> bool {
    matches!(failure, Failure::Refused(Refusal::TtlAboveCap { cap_ms: Acquire::REPEAT_ONLY }))
}

fn is_outdated(failure: &Failure) -> bool {
    matches!(failure, Failure::Refused(Refusal::Outdated(_)))
}

/// The error that tells the client to send its request again, because no verdict on the request was
/// still valid when it reached the log.
fn send_again() -> Problem<'static> {
    problem::of(Failure::Refused(Refusal::Outdated(None)))
}

/// Removes the operations that were refused. `verdicts` has one verdict for each operation.
fn retain_allowed<T, U>(operations: &mut Vec<T>, verdicts: &[Verdict<U>]) {
    let mut verdicts = verdicts.iter();
    operations.retain(|_| verdicts.next().is_some_and(Result::is_ok));
}

/// Returns one result for each verdict, in the original order: the refusal itself, or else the next
/// of the node's `results` for the allowed operations. `explain` can add to a failure what the
/// verdict had to do with it.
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
