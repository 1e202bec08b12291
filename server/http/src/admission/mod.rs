//! The only way from a request to a grant or a renewal.
//!
//! Every acquire passes the [`Admission`] and then the policies on the leader, whether it came
//! alone, in a batch or from another node. Clippy forbids the node's granting and renewing
//! functions everywhere else in this crate.

mod acquire;
mod batch;
mod input;
mod judge;
mod latency;
mod renew;
mod turns;

pub(crate) use acquire::acquire;
pub(crate) use batch::batch;
pub(crate) use latency::Latency;
pub(crate) use renew::{keep_alive, renew};
pub(crate) use turns::Turns;

use crate::failure;
use crate::request::Request;
use futures_util::future::BoxFuture;
use leasehold_core::command::Acquire;
use leasehold_node::{Call, Failure};
use leasehold_wire::Problem;

/// A value, or the problem that the client gets instead.
pub type Verdict<T = ()> = Result<T, Box<Problem<'static>>>;

/// Judges acquires before the policies do.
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

fn retain_admitted<T>(operations: &mut Vec<T>, verdicts: &[Verdict]) {
    let mut verdicts = verdicts.iter();
    operations.retain(|_| verdicts.next().is_some_and(Result::is_ok));
}

/// Puts the results of the admitted operations between the refusals.
fn merge<T>(verdicts: Vec<Verdict>, results: Vec<Result<T, Failure>>) -> Vec<Verdict<T>> {
    let to_problem = |failure| {
        if !judge::was_new(&failure) {
            return Box::new(failure::problem(failure));
        }
        let detail =
            "the request_id has just been forgotten; nothing was done: send it again".into();
        Box::new(Problem { detail, ..failure::problem(Failure::NotReady) })
    };
    let mut results = results.into_iter().map(|result| result.map_err(to_problem));
    let mut merged = Vec::with_capacity(verdicts.len());
    for verdict in verdicts {
        match verdict {
            Ok(()) => merged.extend(results.next()),
            Err(mut problem) => {
                failure::spread(&mut problem);
                merged.push(Err(problem));
            }
        }
    }
    merged
}

#[cfg(test)]
mod tests;
