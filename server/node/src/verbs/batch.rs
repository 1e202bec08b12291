//! Runs an ordered batch: many acquires, renewals and releases in one request, each with its own
//! result.
//!
//! The results must be as if the operations had run one after the other, but waiting for a commit
//! after each would be slow. So acquires and releases are queued without waiting, and share log
//! entries. To *settle* them is to wait for their outcomes. That is done early only when a later
//! operation depends on them.
//!
//! Two things could break the order. Admission control has a queue for each domain and lets
//! releases go first, so all acquires of a batch, and the releases after them, use one domain's
//! queue. And a renewal needs a round of heartbeats instead of a log entry, so the operations
//! before it are settled first. Renewals that do not depend on their place are moved to the start
//! or the end, where they share one round.

use crate::answer::{ANSWER_WITHIN, AtRevision, Call, Failure, Granted, Released, Renewed, Wait};
use crate::leader::batcher::await_commit;
use crate::leader::hub::cell::{ReplyTo, Resolution};
use crate::leader::propose::{Class, Proposal};
use crate::leader::quota::Demand;
use crate::node::Node;
use crate::runtime;
use crate::verbs::admit::{Sent, gate_request};
use crate::verbs::pending::PendingAcquire;
use crate::verbs::renew::NewTtl;
use futures_util::future::join_all;
use leasehold_core::command::{Acquire, GrantRef, Report};
use leasehold_gate::Request;
use std::collections::{BTreeMap, BTreeSet};
use tokio::sync::oneshot;

/// One operation of a batch.
#[derive(Debug, Clone)]
#[expect(
    clippy::large_enum_variant,
    reason = "many operations are acquires, so a box would not pay"
)]
pub enum Operation {
    /// Acquire without waiting. The `Wait` only has the hold target.
    Acquire(Acquire, Wait),
    /// Renew, or also change the TTL.
    Renew(GrantRef, Option<NewTtl>),
    /// Release.
    Release(GrantRef, Report),
}

/// The result of one operation.
#[derive(Debug)]
pub enum Operated {
    /// The lock is the caller's.
    Granted(Granted),
    /// The lease is renewed.
    Renewed(Renewed),
    /// The lock is released.
    Released(Released),
}

impl Operated {
    /// Reduces the remaining validity by the time for which this result has waited for the rest of
    /// its batch.
    pub fn bring_up_to_date(&mut self, call: Call) {
        match self {
            Self::Granted(granted) => granted.validity.bring_up_to_date(call),
            Self::Renewed(renewed) => {
                renewed.validity.bring_up_to_date(call);
                renewed.draining.iter_mut().for_each(|it| it.validity.bring_up_to_date(call));
            }
            Self::Released(_) => {}
        }
    }
}

/// The grants to renew and their new TTLs, by their position in the batch.
type Renewals = BTreeMap<usize, (GrantRef, Option<NewTtl>)>;

/// An operation that is in the queue of proposals, or done.
enum Pending<'a> {
    Acquire(PendingAcquire<'a>),
    Release(GrantRef, oneshot::Receiver<Resolution>),
    Renewed(Renewed),
    Failed(Failure),
}

impl Node {
    /// Runs operations in order, in as few log entries as possible. Each has its own result, and
    /// the outer error means that none was started.
    ///
    /// `until_counted` is a guard of the caller, which is dropped as soon as [`Node::client_load`]
    /// counts every acquire of the batch.
    pub async fn batch(
        &self,
        call: Call,
        operations: Vec<Operation>,
        until_counted: impl Send,
    ) -> Result<AtRevision<Vec<Result<Operated, Failure>>>, Failure> {
        self.inner.replica.check_open()?;
        let holding = operations.iter().flat_map(|operation| match operation {
            Operation::Acquire(request, _) => &request.holding[..],
            _ => &[],
        });
        // `holding` lists the grants that a client says it has. If one has a token that this node
        // does not know, check that it still leads before calling that a mistake.
        let highest_held = holding.map(|named| named.token).max();
        self.confirm_if_unknown(highest_held).await?;
        // Run the renewals whose place does not matter together, before or after all other
        // operations, so that they share their quorum rounds.
        let (early, late) = self.movable_renewals(&operations);
        let mut renewed = self.renew_together(call, early).await;
        let mut results = Vec::with_capacity(operations.len());
        let mut pending = Vec::new();
        // The acquires are marked as answered only at the end. There is one response, so a client
        // that hangs up before it has received none of the grants.
        let mut undelivered = Vec::new();
        let domain = main_domain(&operations);
        let mut until_counted = Some(until_counted);
        let last_acquire = operations.iter().rposition(|it| matches!(it, Operation::Acquire(..)));
        for (index, operation) in operations.into_iter().enumerate() {
            if renewed.contains_key(&index) || late.contains_key(&index) {
                continue;
            }
            let settle_first = match &operation {
                // A renewal normally needs no log entry, so it could overtake the queued
                // operations.
                Operation::Renew(..) => true,
                // If the client's quota is used up, an earlier release of this batch may make room.
                Operation::Acquire(request, _) => self.inner.leader.quota.is_reached(
                    &self.table(),
                    Demand::Grant(request),
                    call.team,
                ),
                Operation::Release(..) => false,
            };
            if settle_first {
                self.settle_all(call, &mut pending, &mut results, &mut undelivered).await;
            }
            let follows = pending.iter().rev().any(|it| matches!(it, Pending::Acquire(_)));
            let begun = match operation {
                // This release must not overtake the queued acquires, so it joins their queue. If
                // admission control refuses it there, settle them and send it the usual way.
                Operation::Release(grant, report) if follows => {
                    match self.begin_release(call, &grant, report, Some(&domain)) {
                        Err(Failure::Gate(_)) => {
                            self.settle_all(call, &mut pending, &mut results, &mut undelivered)
                                .await;
                            self.begin_release(call, &grant, report, None)
                        }
                        begun => begun,
                    }
                }
                Operation::Release(grant, report) => self.begin_release(call, &grant, report, None),
                Operation::Acquire(request, wait) => {
                    self.begin_acquire(call, request, wait, &domain).await
                }
                Operation::Renew(grant, ttl) => {
                    self.renew(call, grant, ttl).await.map(Pending::Renewed)
                }
            };
            pending.push(begun.unwrap_or_else(Pending::Failed));
            if Some(index) >= last_acquire {
                drop(until_counted.take());
            }
        }
        self.settle_all(call, &mut pending, &mut results, &mut undelivered).await;
        renewed.extend(self.renew_together(call, late).await);
        for (index, result) in renewed {
            results.insert(index, result.map(Operated::Renewed));
        }
        undelivered.iter_mut().for_each(PendingAcquire::mark_answered);
        results.iter_mut().flatten().for_each(|it| it.bring_up_to_date(call));
        let revision = self.table().revision();
        Ok(AtRevision { value: results, revision })
    }

    /// Makes the operations that this thread starts next share a log entry, which goes to Raft when
    /// the returned guard is dropped. Drop it before the next `await`, or other requests would wait
    /// for it too.
    #[must_use]
    pub fn expect_batch(&self) -> impl Sized + use<> {
        self.batcher().expect_company()
    }

    /// Returns the renewals that can run before all other operations, and those of the rest that
    /// can run after them.
    fn movable_renewals(&self, operations: &[Operation]) -> (Renewals, Renewals) {
        if !operations.iter().any(|it| matches!(it, Operation::Renew(..))) {
            return Default::default();
        }
        let early = self.independent_renewals(operations.iter().enumerate());
        let others = operations.iter().enumerate().filter(|(index, _)| !early.contains_key(index));
        let late = self.independent_renewals(others.rev());
        (early, late)
    }

    /// The renewals that depend on no operation which `operations` yields before them. A renewal
    /// depends on an acquire of its lock, a release of its grant, and a renewal of its lease with
    /// another TTL.
    fn independent_renewals<'a>(
        &self,
        operations: impl Iterator<Item = (usize, &'a Operation)>,
    ) -> Renewals {
        let mut acquired = BTreeSet::new();
        let mut released = BTreeSet::new();
        // The order of a lease's renewals matters only if they differ in their TTL.
        let mut ttls_by_lease: BTreeMap<_, BTreeSet<Option<NewTtl>>> = BTreeMap::new();
        let mut renewals = Renewals::new();
        for (index, operation) in operations {
            let (grant, ttl) = match operation {
                Operation::Renew(grant, ttl) => (grant, *ttl),
                Operation::Acquire(request, _) => {
                    acquired.insert(&request.resource);
                    continue;
                }
                Operation::Release(grant, _) => {
                    released.insert(grant.token);
                    continue;
                }
            };
            let mut is_dependent =
                acquired.contains(&grant.resource) || released.contains(&grant.token);
            if let Some(live) = self.live_grant(grant.token) {
                let ttls = ttls_by_lease.entry(live.lease).or_default();
                ttls.insert(ttl);
                is_dependent |= ttls.len() > 1;
            }
            if !is_dependent {
                renewals.insert(index, (grant.clone(), ttl));
            }
        }
        renewals
    }

    async fn renew_together(
        &self,
        call: Call,
        renewals: Renewals,
    ) -> BTreeMap<usize, Result<Renewed, Failure>> {
        let running = renewals.into_iter().map(|(index, (grant, ttl))| async move {
            (index, self.renew(call, grant, ttl).await)
        });
        join_all(running).await.into_iter().collect()
    }

    async fn begin_acquire(
        &self,
        call: Call,
        mut request: Acquire,
        wait: Wait,
        domain: &str,
    ) -> Result<Pending<'_>, Failure> {
        request.wait = false;
        self.check_confirmed_holding(&request).await?;
        self.check_storage_for(&request)?;
        Ok(Pending::Acquire(
            self.queue_acquire(call, Box::new(request), domain, Sent::InBatch(wait)).await?,
        ))
    }

    /// Queues a release. It normally overtakes all queued acquires. With `behind`, it joins the
    /// queue of that domain instead, and so stays behind the earlier acquires of its batch.
    fn begin_release(
        &self,
        call: Call,
        grant: &GrantRef,
        report: Report,
        behind: Option<&str>,
    ) -> Result<Pending<'_>, Failure> {
        let (reply, answer) = oneshot::channel();
        let proposal =
            Proposal::new(self.release_command(grant.clone(), report), ReplyTo::Once(reply));
        match behind {
            Some(domain) => {
                let asked = gate_request(&self.table(), domain, call);
                let asked = Request { exempt: true, after_releases: true, deadline: None, ..asked };
                self.batcher().offer(&asked, proposal)?.leave();
            }
            None => self.batcher().push(Class::Release, proposal)?,
        }
        Ok(Pending::Release(grant.clone(), answer))
    }

    /// Sends the queued operations to Raft, and appends their results to `results` in order.
    async fn settle_all<'a>(
        &'a self,
        call: Call,
        pending: &mut Vec<Pending<'a>>,
        results: &mut Vec<Result<Operated, Failure>>,
        undelivered: &mut Vec<PendingAcquire<'a>>,
    ) {
        self.batcher().gather();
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
            Pending::Renewed(renewed) => Ok(Operated::Renewed(renewed)),
            Pending::Failed(failure) => Err(failure),
        }
    }
}

/// The domain that most of the acquires belong to. The whole batch uses that domain's queue.
fn main_domain(operations: &[Operation]) -> String {
    let mut counts = BTreeMap::new();
    for operation in operations {
        if let Operation::Acquire(request, _) = operation {
            *counts.entry(request.resource.domain()).or_insert(0) += 1;
        }
    }
    counts.into_iter().max_by_key(|(_, count)| *count).unwrap_or_default().0.to_owned()
}
