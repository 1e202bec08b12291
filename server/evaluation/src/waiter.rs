//! Evaluates a request again while it waits.
//!
//! The verdict at its turn decides on the grant. The evaluations at each part of a long wait and at
//! each change of a binding only end a wait early. `verbs/acquire.rs` of the node tells how.

use super::acquire::is_denial;
use super::{Evaluator, Verdict, input, terms, was_new};
use leasehold_convert::{ApiError, problem};
use leasehold_core::command::Acquire;
use leasehold_core::outcome::{Grant, Refusal};
use leasehold_core::row::Ticket;
use leasehold_node::{Approved, Call, Failure, Granted, Wait, WaitEnd, WaitReviewer, date_of};
use leasehold_policy_host::{Chain, LastVerdicts, Occasion, Question, Terms};
use leasehold_util::metrics::GaugeGuard;
use leasehold_wire::api::{PolicyOperation, Problem};
use std::future::pending;
use std::time::{Duration, Instant};

/// How long a waiter's verdict may take. It is also how long a lock stands idle for that verdict, and as
/// long as a new acquire waits for its quota.
const VERDICT_WITHIN: Duration = Duration::from_secs(2);
/// How long a waiter that has its lock waits for the verdicts of shadow bindings.
const SHADOWS_WITHIN: Duration = Duration::from_millis(100);

/// An acquire, and the terms on which its policies have allowed it.
pub(crate) struct Allowed {
    pub(crate) acquire: Box<Acquire>,
    pub(crate) wait: Wait,
    pub(crate) terms: Terms,
}

/// How an attempt at an acquire has ended, unless it was refused.
pub(crate) enum Attempt {
    Granted(Granted),
    /// What its policies saw had changed when it reached the log.
    Outdated(Box<Acquire>),
    /// It was evaluated as a repeat and is new, or the other way round.
    EvaluateAgain,
}

/// Whether a request asks for what its ticket waits for. The core refuses other content under the same id.
pub(crate) fn has_same_content(ticket: &Ticket, acquire: &Acquire) -> bool {
    (&ticket.resource, ticket.mode, ticket.permits, &ticket.metadata)
        == (&acquire.resource, acquire.mode, acquire.permits, &acquire.metadata)
}

impl Evaluator {
    /// Of the terms only the wait counts: the ticket keeps its priority, and gets its TTL cap at its turn.
    pub(crate) async fn evaluate_waiter(
        &self,
        call: Call,
        chain: Chain,
        question: Question,
    ) -> Verdict<Terms> {
        let waited_ms = question.facts.waited_ms;
        let mut terms = Terms { waited_ms, ..self.run(call, chain, question).await? };
        // Without any wait the repeat would be a try, which leaves the ticket in its queue.
        terms.wait_ms = terms.wait_ms.map(|wait_ms| wait_ms.max(1));
        Ok(terms)
    }

    /// Gives an allowed acquire to the node, and evaluates it again while it waits.
    pub(crate) async fn propose(
        &self,
        call: Call,
        allowed: Allowed,
        quota_mutexes: impl Send,
        last: &LastVerdicts,
    ) -> Result<Attempt, ApiError> {
        let Allowed { acquire, wait, mut terms } = allowed;
        let may_queue = wait.ms > 0 && !call.shares_answer;
        let _waiting = may_queue.then(|| GaugeGuard::new(&self.waiting));
        // The repeat of a granted request is no waiter.
        let may_wait = may_queue && self.node.token_of(&acquire).is_none();
        if !may_wait {
            let acquired =
                self.node.acquire_reviewed(call, acquire, wait, quota_mutexes, &mut ()).await;
            return conclude(acquired, &terms);
        }

        let mut reviewer = Reviewer {
            evaluator: self,
            asked: terms::as_asked(Acquire::clone(&acquire)),
            last,
            catalog_version: acquire.approval.catalog_version,
            shadows_asked_in: Some(acquire.approval.catalog_version),
            terms: &mut terms,
            ends: call.received + Duration::from_millis(wait.ms),
            is_shortened: false,
            refusal: None,
        };
        let acquired =
            self.node.acquire_reviewed(call, acquire, wait, quota_mutexes, &mut reviewer).await;
        // The node does not know a policy's words.
        match (&acquired, reviewer.refusal) {
            (Err(Failure::Denied), Some(refusal)) if is_denial(&refusal) => {
                return Err(refusal.into());
            }
            (Err(Failure::Denied), _) => {
                // The attempt that was denied counts the verdict on this request.
                last.discard();
                return Err(self.denial_of(&reviewer.asked).into());
            }
            (Err(Failure::NotEvaluated), Some(refusal)) => return Err(refusal.into()),
            _ => {}
        }
        conclude(acquired, &terms)
    }
}

pub(crate) fn conclude(
    acquired: Result<Granted, Failure>,
    terms: &Terms,
) -> Result<Attempt, ApiError> {
    match acquired {
        Ok(granted) => Ok(Attempt::Granted(granted)),
        Err(Failure::Refused(Refusal::Outdated(Some(acquire)))) => Ok(Attempt::Outdated(acquire)),
        Err(failure) if was_new(&failure) => Ok(Attempt::EvaluateAgain),
        Err(failure) => Err(terms::error(failure, terms)),
    }
}

/// Reviews one waiting request.
struct Reviewer<'a> {
    evaluator: &'a Evaluator,
    asked: Acquire,
    last: &'a LastVerdicts,
    /// The newest version that has allowed it.
    catalog_version: u64,
    /// The version under which shadow bindings have seen it arrive; `None` once they have seen its turn.
    shadows_asked_in: Option<u64>,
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

    async fn review(&mut self, ticket: Option<&Ticket>) -> Option<WaitEnd> {
        if let Err(refusal) = in_time(self.evaluate_if_changed(ticket)).await {
            return Some(self.end_with(ticket, refusal));
        }
        let is_over = self.is_shortened && self.ends <= Instant::now();
        is_over.then_some(WaitEnd::TimedOut)
    }

    async fn evaluate_turn(&mut self, ticket: &Ticket) -> Result<Approved, WaitEnd> {
        self.shadows_asked_in = None;
        in_time(self.approve(ticket)).await.map_err(|refusal| self.end_with(Some(ticket), refusal))
    }

    /// A shadow binding causes no call, so it sees the waiter's turn only after the hand-over.
    async fn granted(&mut self, grant: &Grant) {
        let engine = &self.evaluator.policies.engine;
        let shadows = self.shadows_asked_in.and_then(|version| {
            engine
                .chain(grant.resource.as_str(), PolicyOperation::Acquire)?
                .shadows_of_turn(version)
        });
        let Some(chain) = shadows else { return };
        let mut question = self.evaluator.of_acquire(&chain, &self.asked, self.left_ms(), |_| 0);
        input::as_if_not_held(&mut question);
        question.occasion = Occasion::Turn;
        let request = &mut question.input.request;
        request.priority = self.terms.priority.unwrap_or(request.priority);
        question.facts.waited_ms = request.received_ms.saturating_sub(date_of(grant.asked_at_ms));
        let asking = self.evaluator.run(Call::now(), chain, question.in_attempt(self.last));
        let _ = tokio::time::timeout(SHADOWS_WITHIN, Box::pin(asking)).await;
    }
}

async fn in_time<T>(evaluation: impl Future<Output = Verdict<T>>) -> Verdict<T> {
    let verdict = tokio::time::timeout(VERDICT_WITHIN, evaluation).await;
    verdict.map_err(|_| problem::of(Failure::NotEvaluated))?
}

impl Reviewer<'_> {
    /// The rest of its wait. With none at all, a policy would take it for a try.
    fn left_ms(&self) -> u64 {
        (self.ends.saturating_duration_since(Instant::now()).as_millis() as u64).max(1)
    }

    fn end_with(&mut self, ticket: Option<&Ticket>, mut refusal: Box<Problem<'static>>) -> WaitEnd {
        let end = if is_denial(&refusal) { WaitEnd::Denied } else { WaitEnd::NotEvaluated };
        if end == WaitEnd::Denied {
            self.evaluator.note_denial(&self.asked, ticket, &mut refusal);
        }
        self.refusal = Some(refusal);
        end
    }

    /// Of the terms only the TTL cap counts. It waits for no compiler, so that others can have the lock.
    async fn approve(&self, ticket: &Ticket) -> Verdict<Approved> {
        let Evaluator { node, policies, quota_mutexes, .. } = self.evaluator;
        let mut acquire = self.asked.clone();
        acquire.approval.catalog_version = node.catalog_version();
        policies.sync().await.map_err(problem::of)?;
        let Some(chain) =
            policies.engine.chain(acquire.resource.as_str(), PolicyOperation::Acquire)
        else {
            return Ok(Approved::new(acquire, ()));
        };
        let guards = quota_mutexes.take(&input::enforced_counts(&chain, &acquire)).await;
        let mut question = self.evaluator.of_waiter(&chain, &acquire, Some(ticket), self.left_ms());
        question.occasion = Occasion::Turn;
        let question = question.in_attempt(self.last);
        self.evaluator.terms(Call::now(), chain, question, &mut acquire).await?;
        // At its turn nobody is ahead of it, so a cap that depends on the queue would never apply.
        let had_lower_cap =
            ticket.ttl_cap_ms.zip(acquire.ttl_cap_ms).is_some_and(|(had, has)| had < has);
        if had_lower_cap && !node.is_rebound_since_arrival(ticket) {
            acquire.ttl_cap_ms = ticket.ttl_cap_ms;
            acquire.policies.clone_from(&ticket.policies);
        }
        Ok(Approved::new(acquire, guards))
    }

    async fn evaluate_if_changed(&mut self, ticket: Option<&Ticket>) -> Verdict {
        let Evaluator { node, policies, .. } = self.evaluator;
        let before = std::mem::replace(&mut self.catalog_version, node.catalog_version());
        policies.sync().await.map_err(|failure| Box::new(problem::of(failure)))?;
        let chain = policies.engine.chain(self.asked.resource.as_str(), PolicyOperation::Acquire);
        let Some(chain) = chain.filter(|chain| chain.changed_since(before)) else { return Ok(()) };

        let call = Call::now();
        let mut question = self.evaluator.of_waiter(&chain, &self.asked, ticket, self.left_ms());
        question.occasion = Occasion::Review;
        let terms =
            self.evaluator.evaluate_waiter(call, chain, question.in_attempt(self.last)).await?;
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
