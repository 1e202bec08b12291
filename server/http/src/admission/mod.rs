//! The only way from a request to a grant.
//!
//! Every acquire passes `admit` on the leader, whether it came alone, in a batch or from another
//! node. Clippy forbids the node's granting functions everywhere else in this crate.

use crate::failure::{self, Fault};
use crate::request::Request;
use futures_util::future::BoxFuture;
use leasehold_core::command::Acquire;
use leasehold_node::{AtRevision, Call, Failure, Granted, Operated, Operation};
use leasehold_util::metrics::GaugeGuard;
use leasehold_wire::Problem;

/// A value, or the problem that the client gets instead.
pub type Verdict<T = ()> = Result<T, Box<Problem<'static>>>;

/// Judges acquires before they are proposed.
pub trait Admission: Send + Sync {
    /// Admits an acquire, changed or not, or refuses it. The future is dropped if the client hangs
    /// up or its deadline passes.
    ///
    /// A repeated request is judged again, although it may already hold its grant. The core
    /// compares a repeat's resource, basis, mode and metadata, so change those the same way each
    /// time or not at all.
    fn admit<'a>(&'a self, candidate: Candidate<'a>) -> BoxFuture<'a, Verdict>;
}

/// An acquire that has not been proposed yet.
#[derive(Debug)]
pub struct Candidate<'a> {
    /// The command. The node sets its `wait` from `wait_ms`.
    pub acquire: &'a mut Acquire,
    /// How long it may wait in the queue. An operation of a batch never waits.
    pub wait_ms: &'a mut u64,
    /// The request's arrival and deadline.
    pub call: Call,
}

async fn admit(request: &Request, acquire: &mut Acquire, wait_ms: &mut u64) -> Verdict {
    let Some(admission) = &request.app.admission else { return Ok(()) };
    // Refuse here: the node could be elected in time to grant an acquire that was not judged.
    if !request.app.forwarder.leads() {
        return Err(Box::new(failure::problem(Failure::NoLeader)));
    }
    admission.admit(Candidate { acquire, wait_ms, call: request.call }).await
}

/// Admits an acquire and runs it.
#[expect(clippy::disallowed_methods, reason = "the acquire is admitted first")]
pub(crate) async fn acquire(
    request: &Request,
    mut acquire: Acquire,
    mut wait_ms: u64,
) -> Result<Granted, Fault> {
    admit(request, &mut acquire, &mut wait_ms).await.map_err(|problem| *problem)?;
    let _waiting = (wait_ms > 0).then(|| GaugeGuard::new(&request.app.metrics.waiting));
    Ok(request.node().acquire(request.call, acquire, wait_ms).await?)
}

/// Admits the acquires of a batch, then runs it. A refusal is that operation's result.
#[expect(clippy::disallowed_methods, reason = "the acquires are admitted first")]
pub(crate) async fn batch(
    request: &Request,
    mut operations: Vec<Operation>,
) -> Result<AtRevision<Vec<Verdict<Operated>>>, Fault> {
    let mut refusals = Vec::new();
    for (index, operation) in operations.iter_mut().enumerate() {
        let verdict = match operation {
            Operation::Acquire(acquire) => admit(request, acquire, &mut 0).await,
            Operation::Renew(..) | Operation::Release(_) => Ok(()),
        };
        refusals.extend(verdict.err().map(|problem| (index, problem)));
    }
    for (index, _) in refusals.iter().rev() {
        operations.remove(*index);
    }
    let AtRevision { value, revision } = request.node().batch(request.call, operations).await?;
    let to_problem = |failure| Box::new(failure::problem(failure));
    let mut value: Vec<_> = value.into_iter().map(|result| result.map_err(to_problem)).collect();
    for (index, mut problem) in refusals {
        failure::spread(&mut problem);
        value.insert(index, Err(problem));
    }
    Ok(AtRevision { value, revision })
}

#[cfg(test)]
mod tests;
