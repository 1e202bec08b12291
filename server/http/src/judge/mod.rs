//! Asks the policies about acquires and renewals, and runs those that they allow.
//!
//! Every acquire is judged on the leader, whether it came alone, in a batch or from another node, and
//! again while it waits.
//! Clippy forbids the node's granting and renewing functions everywhere else in this crate.

#![expect(clippy::disallowed_methods, reason = "the policies are asked first")]

mod acquire;
mod input;
mod renew;
mod terms;
mod turns;
mod waiter;

use crate::metrics::Metrics;
use crate::policies::Host;
use leasehold_convert::problem;
use leasehold_core::command::Acquire;
use leasehold_core::outcome::Refusal;
use leasehold_node::{Failure, Node};
use leasehold_statistics::{Latency, Statistics};
use leasehold_wire::api::Problem;
use prometheus::{IntCounter, IntGauge};
use std::sync::Arc;
use std::time::Instant;
use turns::Turns;

/// A value, or the problem that the client gets instead.
pub(crate) type Verdict<T = ()> = Result<T, Box<Problem<'static>>>;

pub(crate) struct Judge {
    node: Node,
    policies: Arc<Host>,
    turns: Turns,
    latency: Latency,
    statistics: Arc<Statistics>,
    waiting: IntGauge,
    renewals_unjudged: IntCounter,
}

impl Judge {
    pub(crate) fn new(
        node: Node,
        policies: &Arc<Host>,
        statistics: &Arc<Statistics>,
        metrics: &Metrics,
    ) -> Self {
        Self {
            node,
            policies: Arc::clone(policies),
            turns: Turns::default(),
            latency: Latency::new(Instant::now()),
            statistics: Arc::clone(statistics),
            waiting: metrics.waiting.clone(),
            renewals_unjudged: metrics.renewals_unjudged.clone(),
        }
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

/// Whether an unjudged repeat turned out to be new: its id was forgotten before it was applied.
fn was_new(failure: &Failure) -> bool {
    matches!(failure, Failure::Refused(Refusal::TtlAboveCap { cap_ms: Acquire::REPEAT_ONLY }))
}

fn send_again() -> Problem<'static> {
    let detail = "the deduplication record of the request_id has just expired; nothing was done: send the request again".into();
    let mut problem = problem::of(Failure::NotReady);
    problem.detail = detail;
    problem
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
mod tests;
