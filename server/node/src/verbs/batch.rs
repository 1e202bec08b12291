//! Many operations in one request, each with its own outcome.

use crate::answer::{ANSWER_WITHIN, AtRevision, Call, Failure, Granted, Released, Renewed};
use crate::leader::batcher::await_commit;
use crate::leader::hub::cell::{ReplyTo, Resolution};
use crate::leader::propose::{Class, Proposal};
use crate::leader::quota::Demand;
use crate::node::Node;
use crate::runtime;
use crate::verbs::acquire::PendingAcquire;
use leasehold_core::Command;
use leasehold_core::command::{Acquire, GrantRef};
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
        for operation in operations {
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
            pending.push(self.begin(call, operation).await.unwrap_or_else(Pending::Failed));
            if matches!(pending.last(), Some(Pending::Renew(..))) {
                self.settle_all(call, &mut pending, &mut results, &mut undelivered).await;
            }
        }
        drop(turn);
        self.settle_all(call, &mut pending, &mut results, &mut undelivered).await;
        undelivered.iter_mut().for_each(PendingAcquire::mark_answered);
        let revision = self.table().revision();
        Ok(AtRevision { value: results, revision })
    }

    async fn begin(&self, call: Call, operation: Operation) -> Result<Pending<'_>, Failure> {
        Ok(match operation {
            Operation::Acquire(mut request) => {
                request.wait = false;
                self.check_holding(&request).await?;
                self.check_storage_for(&request)?;
                // No refusal from memory: an earlier operation of this batch may free the lock.
                Pending::Acquire(self.queue_acquire(call, request, |_, _| None).await?)
            }
            Operation::Release(grant) => {
                let (reply, answer) = oneshot::channel();
                let command = Command::Release(grant.clone());
                let proposal = Proposal::new(command, ReplyTo::Once(reply), call.deadline);
                // In the same queue as the acquires of this batch, to keep the order.
                self.batcher().push(Class::Request, proposal)?;
                Pending::Release(grant, answer)
            }
            Operation::Renew(grant, ttl_ms) => Pending::Renew(grant, ttl_ms),
        })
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
