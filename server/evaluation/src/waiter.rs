//! Evaluates a request again while it waits: at each part of a long wait, and at each change of a
//! binding.
//!
//! The hand-over of a lock runs no policy. A waiter that is refused ends its wait by a command first.
//! `verbs/acquire.rs` of the node tells what happens if a grant comes in between.

use super::{Evaluator, Verdict, input, terms, was_new};
use leasehold_convert::{ApiError, problem};
use leasehold_core::command::Acquire;
use leasehold_core::row::Ticket;
use leasehold_node::date_of;
use leasehold_node::{Call, Failure, Granted, Wait, WaitEnd, WaitReviewer};
use leasehold_policy_host::{Chain, Occasion, Terms};
use leasehold_util::metrics::GaugeGuard;
use leasehold_wire::api::{Code, PolicyOperation, Problem};
use std::future::pending;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// An acquire, and the terms on which one version of the catalog has allowed it.
pub(crate) struct Allowed {
    pub(crate) acquire: Box<Acquire>,
    pub(crate) wait: Wait,
    pub(crate) terms: Terms,
    pub(crate) catalog_version: u64,
}

/// How an attempt at an acquire has ended, unless it was refused.
pub(crate) enum Attempt {
    Granted(Granted),
    /// It was evaluated as a repeat and is new, or the other way round.
    EvaluateAgain,
}

impl Evaluator {
    /// The ticket that this request repeats. The core refuses other content under the same id.
    pub(crate) fn repeated_ticket(&self, acquire: &Acquire) -> Option<Arc<Ticket>> {
        self.node.ticket_of(acquire).filter(|ticket| {
            (&ticket.resource, ticket.mode, ticket.permits, &ticket.metadata)
                == (&acquire.resource, acquire.mode, acquire.permits, &acquire.metadata)
        })
    }

    /// Of the terms only the wait counts: the ticket has its TTL cap and its priority already.
    pub(crate) async fn evaluate_waiter(
        &self,
        call: Call,
        chain: Chain,
        acquire: &Acquire,
        wait_ms: u64,
    ) -> Verdict<Terms> {
        let mut question = self.of_acquire((call, &chain), acquire, wait_ms, |_| 0);
        question.occasion = Occasion::Waiting;
        if let Some(ticket) = self.node.ticket_of(acquire) {
            question.facts.waited_ms =
                question.input.request.received_ms.saturating_sub(date_of(ticket.asked_at_ms));
        }
        input::without_itself(&mut question);
        let waited_ms = question.facts.waited_ms;
        let mut terms = Terms { waited_ms, ..self.run(call, chain, question).await? };
        // Without any wait the repeat would be a try, which leaves the ticket in its queue.
        terms.wait_ms = terms.wait_ms.map(|wait_ms| wait_ms.max(1));
        Ok(terms)
    }

    /// Gives an allowed acquire to the node, and evaluates it again if a binding changes while it waits.
    pub(crate) async fn propose(
        &self,
        call: Call,
        allowed: Allowed,
        quota_mutexes: impl Send,
    ) -> Result<Attempt, ApiError> {
        let Allowed { acquire, wait, mut terms, catalog_version } = allowed;
        let _waiting = (wait.ms > 0).then(|| GaugeGuard::new(&self.waiting));
        // The repeat of a granted request is no waiter.
        let may_wait = wait.ms > 0 && self.node.token_of(&acquire).is_none();
        if !may_wait {
            let acquired =
                self.node.acquire_reviewed(call, acquire, wait, quota_mutexes, &mut ()).await;
            return conclude(acquired, &terms);
        }

        let mut reviewer = Reviewer {
            evaluator: self,
            asked: acquire.clone(),
            catalog_version,
            terms: &mut terms,
            ends: call.received + Duration::from_millis(wait.ms),
            is_shortened: false,
            refusal: None,
        };
        let acquired =
            self.node.acquire_reviewed(call, acquire, wait, quota_mutexes, &mut reviewer).await;
        // After any other failure, the node does not know that the wait is over.
        let has_ended = matches!(acquired, Err(Failure::WaitTimeout(_) | Failure::Refused(_)));
        if has_ended && let Some(refusal) = reviewer.refusal {
            return Err(refusal.into());
        }
        conclude(acquired, &terms)
    }
}

fn conclude(acquired: Result<Granted, Failure>, terms: &Terms) -> Result<Attempt, ApiError> {
    match acquired {
        Ok(granted) => Ok(Attempt::Granted(granted)),
        Err(failure) if was_new(&failure) => Ok(Attempt::EvaluateAgain),
        Err(failure) => Err(terms::error(failure, terms)),
    }
}

/// Reviews one waiting request.
struct Reviewer<'a> {
    evaluator: &'a Evaluator,
    asked: Box<Acquire>,
    /// The newest version that has allowed it.
    catalog_version: u64,
    terms: &'a mut Terms,
    ends: Instant,
    /// Whether a changed binding has set `ends`.
    is_shortened: bool,
    /// What the client is told if a review has ended the wait.
    refusal: Option<Box<Problem<'static>>>,
}

impl WaitReviewer for Reviewer<'_> {
    async fn review_due(&mut self) {
        tokio::select! {
            biased;
            Some(_) = self.evaluator.node.catalog_changed(self.catalog_version) => {}
            () = tokio::time::sleep_until(self.ends.into()), if self.is_shortened => {}
            else => pending().await,
        }
    }

    async fn review(&mut self) -> Option<WaitEnd> {
        if let Err(refusal) = self.evaluate_if_changed().await {
            let is_denial = refusal.code == Code::PolicyDenied;
            self.refusal = Some(refusal);
            return Some(if is_denial { WaitEnd::Denied } else { WaitEnd::NotEvaluated });
        }
        let is_over = self.is_shortened && self.ends <= Instant::now();
        is_over.then_some(WaitEnd::TimedOut)
    }
}

impl Reviewer<'_> {
    async fn evaluate_if_changed(&mut self) -> Verdict {
        let Evaluator { node, policies, .. } = self.evaluator;
        let before = std::mem::replace(&mut self.catalog_version, node.catalog_version());
        policies.sync().await.map_err(|failure| Box::new(problem::of(failure)))?;
        let chain = policies.engine.chain(self.asked.resource.as_str(), PolicyOperation::Acquire);
        let Some(chain) = chain.filter(|chain| chain.changed_since(before)) else { return Ok(()) };

        let call = Call::now();
        let left_ms = self.ends.saturating_duration_since(call.received).as_millis() as u64;
        let terms = self.evaluator.evaluate_waiter(call, chain, &self.asked, left_ms).await?;
        if let Some(wait_ms) = terms.wait_ms {
            self.ends = call.received + Duration::from_millis(wait_ms);
            self.is_shortened = true;
            self.terms.wait_ms = terms.wait_ms;
            self.terms.wait_by = terms.wait_by;
            self.terms.waited_ms = terms.waited_ms;
        }
        Ok(())
    }
}
