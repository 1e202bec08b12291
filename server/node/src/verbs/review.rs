//! Evaluates the policies again for a request that waits in a lock's queue.
//!
//! The verdict with which a request joined the queue can become outdated. A [`WaitReviewer`], which
//! a higher layer supplies, evaluates the request again on two occasions:
//! - A *review* happens during the wait, for example when a policy binding has changed. It may end
//!   the wait.
//! - The request's *ticket*, its place in the queue, is *called* when its turn has come but its
//!   verdict no longer permits a grant. Nobody else gets the lock meanwhile. If the policies allow
//!   the request, it *answers the call* with the command `Approve`, which grants the lock.

use crate::answer::Failure;
use crate::leader::batcher::await_commit;
use crate::leader::hub::cell::{Phase, ReplyTo, Resolution};
use crate::leader::propose::{Class, Proposal};
use crate::node::Node;
use crate::runtime;
use crate::verbs::pending::PendingAcquire;
use leasehold_core::command::{Acquire, Approve};
use leasehold_core::outcome::{Grant, Outcome, Refusal};
use leasehold_core::row::Ticket;
use leasehold_core::{Command, TicketId};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// How long a called request is evaluated again and again while the bindings keep changing. Its
/// wait then ends without a verdict. Even a cluster of distant nodes commits ten changes in this
/// time.
const REEVALUATE_FOR: Duration = Duration::from_secs(5);

/// Evaluates the policies again while a request waits. `()` is the reviewer for callers without
/// policies: it never reviews, and approves nothing.
pub trait WaitReviewer: Send {
    /// Completes when the request needs a review. The future may be dropped at any time.
    fn review_due(&mut self) -> impl Future<Output = ()> + Send;

    /// Evaluates the request, and returns why its wait must end, or `None` to let it go on. The
    /// request takes no grant while this runs.
    fn review(&mut self, ticket: Option<&Ticket>) -> impl Future<Output = Option<WaitEnd>> + Send;

    /// Evaluates the request at its turn. The lock stands idle meanwhile, so this must end soon.
    fn evaluate_turn(
        &mut self,
        ticket: &Ticket,
    ) -> impl Future<Output = Result<Approved, WaitEnd>> + Send;

    /// Is told of the grant with which a wait has ended. The client gets its response only
    /// afterwards, so this must end soon.
    fn granted(&mut self, _grant: &Grant) -> impl Future<Output = ()> + Send {
        async {}
    }
}

impl WaitReviewer for () {
    async fn review_due(&mut self) {
        std::future::pending().await
    }

    async fn review(&mut self, _: Option<&Ticket>) -> Option<WaitEnd> {
        None
    }

    async fn evaluate_turn(&mut self, _: &Ticket) -> Result<Approved, WaitEnd> {
        Err(WaitEnd::NotEvaluated)
    }
}

/// A request that the policies have allowed at its turn, as they have adjusted it.
#[expect(missing_debug_implementations, reason = "it holds the guards of its reviewer")]
pub struct Approved {
    request: Acquire,
    until_counted: Box<dyn Send>,
}

impl Approved {
    /// `until_counted` is a guard of the caller, which is dropped as soon as [`Node::client_load`]
    /// counts the request as a holder. With it, a policy that limits a client's locks cannot miss
    /// this request.
    pub fn new(request: Acquire, until_counted: impl Send + 'static) -> Self {
        Self { request, until_counted: Box::new(until_counted) }
    }
}

/// Why a request stops waiting before the log has resolved it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum WaitEnd {
    /// The wait has timed out, perhaps earlier than asked because a policy has shortened it.
    TimedOut,
    /// The wait of this HTTP request is over, but it has `keep_place`: the client will send another
    /// request to wait on.
    PartOver,
    /// The node is shutting down, so the client must repeat it at the next leader.
    ShuttingDown,
    /// A policy denies it.
    Denied,
    /// A policy could not be evaluated. If the client retries, the request may still be allowed.
    NotEvaluated,
}

/// What has woken a waiting request.
pub(super) enum Woken {
    /// The log has granted or refused it.
    Resolved(Resolution),
    Ended(WaitEnd),
}

impl Node {
    /// The request's ticket, if it has one now.
    pub(super) fn ticket_of_pending(&self, pending: &PendingAcquire<'_>) -> Option<Arc<Ticket>> {
        let Phase::Queued { ticket, .. } = pending.client.cell.phase() else { return None };
        self.table().ticket(ticket).cloned()
    }

    /// If the request's ticket is called, evaluates the request and commits its approval. Returns
    /// how the wait ends, or `None` if the ticket is not called.
    pub(super) async fn answer_call(
        &self,
        pending: &mut PendingAcquire<'_>,
        reviewer: &mut impl WaitReviewer,
    ) -> Result<Option<Woken>, Failure> {
        let began = runtime::now();
        while let Some(ticket) = self.ticket_of_pending(pending).filter(|ticket| ticket.called) {
            let term = self.hub().term().ok_or_else(|| self.hub().failure_at_end())?;
            let approved = match reviewer.evaluate_turn(&ticket).await {
                Ok(approved) => approved,
                Err(end) => return Ok(Some(Woken::Ended(end))),
            };
            let outcome = self.commit_approval(ticket.id, term, approved).await;
            match outcome.map_err(|failure| self.while_queued(failure))? {
                // The verdict became outdated before it was applied, so evaluate again.
                Outcome::Refused(Refusal::Outdated(_))
                    if runtime::since(began) < REEVALUATE_FOR => {}
                Outcome::Refused(Refusal::Outdated(_)) => {
                    return Ok(Some(Woken::Ended(WaitEnd::NotEvaluated)));
                }
                Outcome::Refused(Refusal::Void) => return Err(Failure::UNKNOWN),
                // The ticket was granted or removed, and that outcome has been sent to the request.
                _ => return Ok(Some(Woken::Resolved(pending.resolved().await?))),
            }
        }
        Ok(None)
    }

    async fn commit_approval(
        &self,
        ticket: TicketId,
        term: u64,
        approved: Approved,
    ) -> Result<Outcome, Failure> {
        let Approved { request, until_counted } = approved;
        let counted = self.inner.leader.quota.count_approval(&request);
        drop(until_counted);
        let command = Command::Approve(Box::new(Approve::new(ticket, term, &request)));
        let (reply, resolution) = oneshot::channel();
        // The lock stands idle until this command is applied. So it bypasses the limit of admission
        // control, and does not wait for other commands to fill its batch.
        self.batcher().push(
            Class::Release,
            Proposal::new(command, ReplyTo::Counted(reply, Box::new(counted))),
        )?;
        self.batcher().kick();
        Ok(await_commit(resolution, None).await?.outcome)
    }

    /// Adapts a failure for a request whose ticket is still in the queue. `NoLeader` or a refusal
    /// by admission control would tell the client that nothing was done, which is not true of such
    /// a request.
    pub(super) fn while_queued(&self, failure: Failure) -> Failure {
        match failure {
            Failure::NoLeader => self.hub().failure_at_end(),
            Failure::Gate(_) => Failure::UNKNOWN,
            other => other,
        }
    }
}
