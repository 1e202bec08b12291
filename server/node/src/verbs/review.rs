//! Asks the policies again about a waiting request, and answers the call of its ticket.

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

/// How long a call goes on while its bindings keep changing. Even distant nodes commit ten changes in it.
const REEVALUATE_FOR: Duration = Duration::from_secs(5);

/// Evaluates the policies again while a request waits. `()` knows no policy, and so approves nothing.
pub trait WaitReviewer: Send {
    /// Ends when there is something to review. It may be dropped at any time.
    fn review_due(&mut self) -> impl Future<Output = ()> + Send;

    /// Ends the wait, or with `None` lets it go on. The request takes no grant while this runs.
    fn review(&mut self, ticket: Option<&Ticket>) -> impl Future<Output = Option<WaitEnd>> + Send;

    /// Evaluates the request at its turn. The lock is reserved meanwhile, so this must end soon.
    fn evaluate_turn(
        &mut self,
        ticket: &Ticket,
    ) -> impl Future<Output = Result<Approved, WaitEnd>> + Send;

    /// Sees the grant that a wait has ended with, before the client gets it. This must end soon.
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

/// A request with the terms of its turn.
#[expect(missing_debug_implementations, reason = "it holds the guards of its reviewer")]
pub struct Approved {
    request: Acquire,
    until_counted: Box<dyn Send>,
}

impl Approved {
    /// `until_counted` is dropped as soon as [`Node::client_load`] counts the request as a holder.
    pub fn new(request: Acquire, until_counted: impl Send + 'static) -> Self {
        Self { request, until_counted: Box::new(until_counted) }
    }
}

/// Why a request stops waiting before the log has resolved it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum WaitEnd {
    /// Its time is over, also if a policy has shortened it.
    TimedOut,
    /// Its time is over, but it has `keep_place`: the client will send the next part of its wait.
    PartOver,
    /// The node is shutting down, so the client must repeat it at the next leader.
    ShuttingDown,
    /// A policy denies it.
    Denied,
    /// A policy could not be evaluated. A repeat may be allowed.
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

    /// Returns `None` if the request's ticket is not called.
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
                // A binding has changed meanwhile.
                Outcome::Refused(Refusal::Outdated(_))
                    if runtime::since(began) < REEVALUATE_FOR => {}
                Outcome::Refused(Refusal::Outdated(_)) => {
                    return Ok(Some(Woken::Ended(WaitEnd::NotEvaluated)));
                }
                Outcome::Refused(Refusal::Void) => return Err(Failure::UNKNOWN),
                // The hub has told the request of its grant, or of the end of its ticket.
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
        // It is the second half of a hand-over, so it is neither shed nor kept for a fuller batch.
        self.batcher().push(
            Class::Release,
            Proposal::new(command, ReplyTo::Counted(reply, Box::new(counted))),
        )?;
        self.batcher().kick();
        Ok(await_commit(resolution, None).await?.outcome)
    }

    /// Replaces a failure that would tell the client that nothing was done, since its ticket is still queued.
    pub(super) fn while_queued(&self, failure: Failure) -> Failure {
        match failure {
            Failure::NoLeader => self.hub().failure_at_end(),
            Failure::Gate(_) => Failure::UNKNOWN,
            other => other,
        }
    }
}
