//! Admits an acquire to the Raft log, or refuses it from the leader's memory, without a write.
//!
//! The *gate* is admission control: the queue in front of the log, which *sheds* (refuses) requests
//! in an overload. It is asked up to three times, so that a refused request costs little. The first
//! two calls matter only while it sheds, and only the last counts the request as in flight.
//!
//! 1. [`Node::check_gate_early`] runs before the request is validated.
//! 2. [`Node::check_gate`] runs before its policies are evaluated, if it may have any.
//! 3. [`Node::queue_acquire`] makes the final decision.
//!
//! A *repeat* is a retry with a known request id. Most checks let it pass, because its first
//! attempt may have a grant or a *ticket* (a place in the lock's queue) that its client would lose.

use crate::answer::{Call, Failure, Wait};
use crate::leader::hub::cell::{Acquirer, Cell, ReplyTo};
use crate::leader::propose::Proposal;
use crate::leader::quota::{Demand, QuotaCheck};
use crate::node::Node;
use crate::runtime;
use crate::verbs::pending::{PendingAcquire, Unanswered};
use leasehold_core::command::Acquire;
use leasehold_core::{Command, LockTable};
use leasehold_gate::Request;
use std::ops::Deref;
use tokio::sync::oneshot;

/// How the client has sent an acquire.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Sent {
    Alone(Wait),
    /// The acquire is part of an ordered batch. It does not wait, and an earlier operation of the
    /// batch may free its lock.
    InBatch(Wait),
}

impl Sent {
    pub(crate) fn is_in_batch(self) -> bool {
        matches!(self, Self::InBatch(_))
    }

    pub(crate) fn wait(self) -> Wait {
        let (Self::Alone(wait) | Self::InBatch(wait)) = self;
        wait
    }
}

impl Node {
    /// Fails if the gate would shed a request in `domain` now, so that no work is done for it. Call
    /// this only for a request without an id, which cannot be a repeat.
    pub fn check_gate_early(&self, call: Call, domain: &str) -> Result<(), Failure> {
        self.batcher().check_known(domain, call.deadline)
    }

    /// Fails if the gate would shed this request now, so that no policy is evaluated for it.
    pub fn check_gate(&self, call: Call, request: &Acquire) -> Result<(), Failure> {
        if !self.batcher().is_shedding() {
            return Ok(());
        }
        let table = self.table();
        let exempt = is_repeat(&table, request);
        let asked = Request { exempt, ..gate_request(&table, request.resource.domain(), call) };
        drop(table);
        self.batcher().check(&asked)
    }

    /// Checks an operation of an *independent batch*, in which unrelated operations share one
    /// response, so that none may wait. Fails with [`Failure::ContinueAlone`] if it would wait for
    /// its lock or in the gate.
    ///
    /// Call this before the policies. The client will send the acquire again by itself, so they
    /// would otherwise evaluate it twice.
    pub fn check_no_wait(&self, call: Call, request: &Acquire) -> Result<(), Failure> {
        let table = self.table();
        let is_free = || table.admits(&request.resource, request.mode, request.permits);
        // A repeat must come alone too. In a batch it would run without its wait, and so would not
        // attach to the ticket of its first attempt.
        let would_queue = request.wait && (!is_free() || is_repeat(&table, request));
        drop(table);
        if would_queue {
            return Err(Failure::ContinueAlone { is_held: true });
        }
        if self.batcher().throttles(request.resource.domain()) {
            self.check_gate(call, request)?;
            return Err(Failure::ContinueAlone { is_held: false });
        }
        Ok(())
    }

    /// Puts the acquire into the gate's queue for `domain`.
    ///
    /// Fails if memory is short, if the lock table would surely refuse it, or if the limit on
    /// holders, a quota or the gate has no room.
    pub(crate) async fn queue_acquire(
        &self,
        call: Call,
        request: Box<Acquire>,
        domain: &str,
        sent: Sent,
    ) -> Result<PendingAcquire<'_>, Failure> {
        self.check_memory_for(&request)?;
        let mut asked = Request::of(domain);
        let check = || {
            let table = self.table();
            let is_known = table.remembers(&request);
            asked = Request {
                exempt: is_known && is_repeat(&table, &request),
                can_only_queue: request.wait && table.is_held(&request.resource),
                after_releases: sent.is_in_batch(),
                ..gate_request(&table, domain, call)
            };
            self.check_from_memory(table, call, &request, sent, is_known)
        };
        let counted = self.count_in(call, check).await;
        let counted = counted.map_err(|failure| self.add_retry(failure, &request, sent.wait()))?;

        let cell = Cell::new(Some(counted));
        let (answer, resolution) = oneshot::channel();
        let has_request_id = request.request_id.is_some();
        let reply = ReplyTo::Acquire(Acquirer { cell: cell.clone(), answer, has_request_id });
        let proposal = Proposal::new(Command::Acquire(request), reply);
        let admission = self.inner.leader.batcher.offer(&asked, proposal)?;
        let client = Unanswered { node: self.clone(), cell, has_request_id };
        Ok(PendingAcquire { client, resolution, admission })
    }

    /// Runs the checks that need only the leader's memory. `is_known` says that the table remembers
    /// the request's id.
    ///
    /// A refusal promises nothing, so it needs no log entry. Clients that keep trying for a held
    /// lock therefore cost the log nothing.
    fn check_from_memory(
        &self,
        table: impl Deref<Target = LockTable>,
        call: Call,
        request: &Acquire,
        sent: Sent,
        is_known: bool,
    ) -> Result<QuotaCheck, Failure> {
        let leader = &self.inner.leader;
        // The current table does not decide two kinds of request. In a batch, an earlier operation
        // may free the lock. And a repeat may own the lock already, or must learn that its grant
        // has ended.
        let may_refuse_from_memory = !sent.is_in_batch() && !is_known;
        let already_ran = || table.already_ran(request, runtime::wall_clock_ms);
        if may_refuse_from_memory
            && let Some(refusal) = table.sure_refusal(request).or_else(already_ran)
        {
            drop(table);
            return Err(self.explain(refusal));
        }
        if request.job.is_some() && !is_known {
            self.check_job(&table, call, request)?;
        }

        let contender = may_refuse_from_memory.then_some(request);
        let admitted = self.admit_holder(&table, call, request, sent)?;
        let mut quota =
            leader.quota.try_count(&table, Demand::Grant(request), contender, call.team);
        if let QuotaCheck::Room(counted) = &mut quota {
            counted.admitted = admitted;
        }
        let may_shed_early = may_refuse_from_memory && request.wait && sent.wait().shed_early;
        if may_shed_early && let QuotaCheck::Room(counted) = &quota {
            self.shed_early(&table, (call, sent.wait()), request, counted.ahead)?;
        }
        Ok(quota)
    }

    /// Refuses an acquire while the disk is full, unless it repeats a request that has a grant or a
    /// ticket. Such a repeat needs no more disk space.
    pub(crate) fn check_storage_for(&self, request: &Acquire) -> Result<(), Failure> {
        let lives = |id| self.table().request(&request.owner, id).is_some();
        if !self.inner.leader.reserve.refuses() || request.request_id.as_ref().is_some_and(lives) {
            return Ok(());
        }
        self.check_storage()
    }
}

/// Whether an earlier attempt of this request has a ticket or a grant. The client would lose that
/// if the repeat were refused.
fn is_repeat(table: &LockTable, request: &Acquire) -> bool {
    request.request_id.as_ref().is_some_and(|id| table.request(&request.owner, id).is_some())
}

/// Describes a request to the gate, with its domain's weight and latency setting.
pub(crate) fn gate_request<'a>(table: &LockTable, domain: &'a str, call: Call) -> Request<'a> {
    let share = table.domain(domain).map(|settings| settings.limits.share).unwrap_or_default();
    let strict = share.strict;
    let share = share.weight.unwrap_or(1);
    Request { share, strict, deadline: call.deadline, ..Request::of(domain) }
}
