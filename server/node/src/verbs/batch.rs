//! Many operations in one request, each with its own outcome.

use crate::answer::{ANSWER_WITHIN, AtRevision, Call, Failure, Granted, Released, Renewed};
use crate::leader::batcher::await_commit;
use crate::leader::hub::cell::{ReplyTo, Resolution};
use crate::leader::propose::{Class, Proposal};
use crate::leader::quota::Demand;
use crate::node::Node;
use crate::runtime;
use crate::verbs::acquire::{PendingAcquire, gate_request};
use leasehold_core::Command;
use leasehold_core::command::{Acquire, GrantRef};
use leasehold_gate::Request;
use std::collections::BTreeMap;
use tokio::sync::oneshot;

/// One operation of a batch.
#[derive(Debug, Clone)]
pub enum Operation {
    /// Acquire without waiting.
    Acquire(Acquire),
    /// Renew, or with a number change the TTL.
    Renew(GrantRef, Option<u64>),
    /// Release.
    Release(GrantRef),
}

/// The result of one operation.
#[derive(Debug, Clone)]
pub enum Operated {
    /// The lock is the caller's.
    Granted(Granted),
    /// The lease is renewed.
    Renewed(Renewed),
    /// The lock is released.
    Released(Released),
}

/// An operation that is in the queue of proposals.
enum Pending<'a> {
    Acquire(PendingAcquire<'a>),
    Release(GrantRef, oneshot::Receiver<Resolution>),
    Renew(GrantRef, Option<u64>),
    Failed(Failure),
}

impl Node {
    /// Runs operations in order, in as few log entries as possible. Each has its own result; the
    /// outer error means that none was started. It drops `turn` as soon as [`Node::load`] counts
    /// every acquire.
    ///
    /// One queue keeps the order of the acquires: that of the domain which most of them are of.
    pub async fn batch(
        &self,
        call: Call,
        operations: Vec<Operation>,
        turn: impl Send,
    ) -> Result<AtRevision<Vec<Result<Operated, Failure>>>, Failure> {
        self.inner.replica.check_open()?;
        let mut results = Vec::with_capacity(operations.len());
        let mut pending = Vec::new();
        // There is one response: a client that leaves before it has received no grant.
        let mut undelivered = Vec::new();
        let domain = main_domain(&operations);
        let (mut turn, last_acquire) =
            (Some(turn), operations.iter().rposition(|it| matches!(it, Operation::Acquire(_))));
        for (index, operation) in operations.into_iter().enumerate() {
            let settle_first = match &operation {
                // A renewal takes no entry, so the log does not keep its order.
                Operation::Renew(..) => true,
                // An earlier release may make room.
                Operation::Acquire(request) => {
                    self.inner.leader.quota.is_reached(&self.table(), Demand::Grant(request))
                }
                Operation::Release(_) => false,
            };
            if settle_first {
                self.settle_all(call, &mut pending, &mut results, &mut undelivered).await;
            }
            let follows = pending.iter().rev().any(|it| matches!(it, Pending::Acquire(_)));
            let begun = match operation {
                Operation::Release(grant) if follows => {
                    match self.begin_release(call, &grant, Some(&domain)) {
                        Err(Failure::Gate(_)) => {
                            self.settle_all(call, &mut pending, &mut results, &mut undelivered)
                                .await;
                            self.begin_release(call, &grant, None)
                        }
                        begun => begun,
                    }
                }
                Operation::Release(grant) => self.begin_release(call, &grant, None),
                Operation::Acquire(request) => self.begin_acquire(call, request, &domain).await,
                Operation::Renew(grant, ttl_ms) => Ok(Pending::Renew(grant, ttl_ms)),
            };
            pending.push(begun.unwrap_or_else(Pending::Failed));
            drop(turn.take_if(|_| Some(index) >= last_acquire));
            if matches!(pending.last(), Some(Pending::Renew(..))) {
                self.settle_all(call, &mut pending, &mut results, &mut undelivered).await;
            }
        }
        self.settle_all(call, &mut pending, &mut results, &mut undelivered).await;
        undelivered.iter_mut().for_each(PendingAcquire::mark_answered);
        let revision = self.table().revision();
        Ok(AtRevision { value: results, revision })
    }

    async fn begin_acquire(
        &self,
        call: Call,
        mut request: Acquire,
        domain: &str,
    ) -> Result<Pending<'_>, Failure> {
        request.wait = false;
        self.check_holding(&request).await?;
        self.check_storage_for(&request)?;
        Ok(Pending::Acquire(self.queue_acquire(call, request, domain, None).await?))
    }

    /// A release goes first, unless it must stay `behind` the batch's acquires in that domain's queue.
    fn begin_release(
        &self,
        call: Call,
        grant: &GrantRef,
        behind: Option<&str>,
    ) -> Result<Pending<'_>, Failure> {
        let (reply, answer) = oneshot::channel();
        let proposal = Proposal::new(Command::Release(grant.clone()), ReplyTo::Once(reply));
        match behind {
            Some(domain) => {
                let asked = gate_request(&self.table(), domain, call);
                let asked = Request { exempt: true, after_ends: true, deadline: None, ..asked };
                self.batcher().offer(&asked, proposal)?.leave();
            }
            None => self.batcher().push(Class::End, proposal)?,
        }
        Ok(Pending::Release(grant.clone(), answer))
    }

    async fn settle_all<'a>(
        &'a self,
        call: Call,
        pending: &mut Vec<Pending<'a>>,
        results: &mut Vec<Result<Operated, Failure>>,
        undelivered: &mut Vec<PendingAcquire<'a>>,
    ) {
        self.batcher().kick();
        for operation in pending.drain(..) {
            results.push(self.settle(call, operation, undelivered).await);
        }
    }

    async fn settle<'a>(
        &'a self,
        call: Call,
        pending: Pending<'a>,
        undelivered: &mut Vec<PendingAcquire<'a>>,
    ) -> Result<Operated, Failure> {
        match pending {
            Pending::Acquire(mut acquire) => {
                let give_up_at = call.deadline.unwrap_or_else(|| runtime::now() + ANSWER_WITHIN);
                let resolution = acquire.resolve_by(give_up_at).await?;
                undelivered.push(acquire);
                self.finish_acquire(call, resolution).map(Operated::Granted)
            }
            Pending::Release(grant, answer) => {
                let entry = await_commit(answer, call.deadline).await?;
                self.finish_release(&grant, entry).await.map(Operated::Released)
            }
            Pending::Renew(grant, ttl_ms) => {
                self.renew(call, grant, ttl_ms).await.map(Operated::Renewed)
            }
            Pending::Failed(failure) => Err(failure),
        }
    }
}

/// The domain of most acquires.
fn main_domain(operations: &[Operation]) -> String {
    let mut counts = BTreeMap::new();
    for operation in operations {
        if let Operation::Acquire(request) = operation {
            *counts.entry(request.resource.domain()).or_insert(0) += 1;
        }
    }
    counts.into_iter().max_by_key(|(_, count)| *count).unwrap_or_default().0.to_owned()
}
