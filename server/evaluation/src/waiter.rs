//! Proposes an allowed acquire, and evaluates its policies again while it waits for the lock.
//!
//! A verdict from the request's arrival may be wrong by the time the lock is free. So a waiter can
//! be evaluated again on three occasions:
//!
//! - At its *turn*, if the verdict can vary or the lock's bindings have changed. The lock is
//!   reserved for the waiter meanwhile, and this verdict decides on the grant.
//! - In a *review*, when an enforced binding of the lock changes. That can only end the wait early.
//! - When the client repeats the request to go on with a long wait. That too can only end the wait
//!   early.
//!
//! The node drives the wait, and calls the [`Reviewer`] for the first two. Its `verbs/acquire.rs`
//! explains what happens if a denial and a grant coincide. A *ticket* is a waiter's place in the
//! queue, a *chain* is the *bindings* (policies with their settings) that match the lock, and
//! *terms* are the TTL cap, priority and wait that their policies set.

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

/// The timeout for evaluating a waiter, and so the longest time that a lock stands idle for one
/// verdict. It equals the time that a new acquire waits for the mutex of its quota.
const VERDICT_WITHIN: Duration = Duration::from_secs(2);
/// How long the response to a waiter that has got its lock is delayed for the verdicts of bindings
/// in *shadow mode*, which are only counted.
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
    /// What the policies saw had changed by the time the acquire reached the log.
    Outdated(Box<Acquire>),
    /// The acquire was evaluated as a repeat of a known request but is new, or the other way round.
    EvaluateAgain,
}

/// Whether a request asks for the same thing as the ticket with its request id. The state machine
/// refuses a different request under the same id.
pub(crate) fn has_same_content(ticket: &Ticket, acquire: &Acquire) -> bool {
    (&ticket.resource, ticket.mode, ticket.permits, &ticket.metadata)
        == (&acquire.resource, acquire.mode, acquire.permits, &acquire.metadata)
}

impl Evaluator {
    /// Evaluates a request that is already in the queue. Callers use only the wait from the
    /// returned terms: the ticket keeps its priority, and gets its TTL cap at its turn.
    pub(crate) async fn evaluate_waiter(
        &self,
        call: Call,
        chain: Chain,
        question: Question,
    ) -> Verdict<Terms> {
        let waited_ms = question.facts.waited_ms;
        let mut terms = Terms { waited_ms, ..self.run(call, chain, question).await? };
        // Keep a wait of at least 1 ms. A repeat without any wait would not take over its ticket,
        // which would then stay in the queue.
        terms.wait_ms = terms.wait_ms.map(|wait_ms| wait_ms.max(1));
        Ok(terms)
    }

    /// Passes an allowed acquire to the node, and evaluates it again while it waits. The node drops
    /// `quota_mutexes` as soon as it counts the request among its client's locks, and the next
    /// acquire with the same quota can then be evaluated. `last` collects each binding's last
    /// verdict for the statistics.
    pub(crate) async fn propose(
        &self,
        call: Call,
        allowed: Allowed,
        quota_mutexes: impl Send,
        last: &LastVerdicts,
    ) -> Result<Attempt, ApiError> {
        let Allowed { acquire, wait, mut terms } = allowed;
        // With `shares_answer`, the acquire is part of a batch, whose response it must not delay.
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
        // If a policy has ended the wait, the node reports only that fact. The client gets the
        // policy's own refusal instead.
        match (&acquired, reviewer.refusal) {
            (Err(Failure::Denied), Some(refusal)) if is_denial(&refusal) => {
                return Err(refusal.into());
            }
            (Err(Failure::Denied), _) => {
                // Another attempt of the same request was denied, and that attempt counts the
                // verdict.
                last.discard();
                return Err(self.denial_of(&reviewer.asked).into());
            }
            (Err(Failure::NotEvaluated), Some(refusal)) => return Err(refusal.into()),
            _ => {}
        }
        conclude(acquired, &terms)
    }
}

/// Converts the node's result into the outcome of an attempt. A refusal names the policy whose
/// `terms` caused it.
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

/// Evaluates one waiting request again whenever the node asks for that.
struct Reviewer<'a> {
    evaluator: &'a Evaluator,
    /// The request without the terms of its first evaluation.
    asked: Acquire,
    last: &'a LastVerdicts,
    /// The newest version of the catalog (the stored policies and bindings) under which the request
    /// has been reviewed.
    catalog_version: u64,
    /// The catalog version under which the bindings in shadow mode saw the request arrive. It is
    /// `None` once they have also seen its turn.
    shadows_asked_in: Option<u64>,
    terms: &'a mut Terms,
    /// When the wait is over.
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

    /// Lets the bindings in shadow mode evaluate the waiter's turn, if that has not happened yet.
    ///
    /// A shadow binding must not delay a grant, so no lock is reserved for its verdict. It sees the
    /// turn only here, after the grant. Otherwise it would miss the waiters that it would deny if
    /// it were enforced.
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
    /// The rest of the wait, and at least 1 ms. With 0, a policy would take the waiter for a
    /// request that does not wait.
    fn left_ms(&self) -> u64 {
        (self.ends.saturating_duration_since(Instant::now()).as_millis() as u64).max(1)
    }

    /// Keeps the refusal for the client, and returns how the node must end the wait.
    fn end_with(&mut self, ticket: Option<&Ticket>, mut refusal: Box<Problem<'static>>) -> WaitEnd {
        let end = if is_denial(&refusal) { WaitEnd::Denied } else { WaitEnd::NotEvaluated };
        if end == WaitEnd::Denied {
            self.evaluator.note_denial(&self.asked, ticket, &mut refusal);
        }
        self.refusal = Some(refusal);
        end
    }

    /// Evaluates the waiter at its turn. Of the resulting terms, only the TTL cap has an effect. It
    /// does not wait for a policy that is still compiling, because the reserved lock would stand
    /// idle meanwhile.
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
        // Keep a lower cap from the request's arrival, unless the bindings have changed since. At
        // its turn nobody is ahead of a waiter, so a cap that depends on the queue's length would
        // otherwise never apply.
        let had_lower_cap =
            ticket.ttl_cap_ms.zip(acquire.ttl_cap_ms).is_some_and(|(had, has)| had < has);
        if had_lower_cap && !node.is_rebound_since_arrival(ticket) {
            acquire.ttl_cap_ms = ticket.ttl_cap_ms;
            acquire.policies.clone_from(&ticket.policies);
        }
        Ok(Approved::new(acquire, guards))
    }

    /// Evaluates the waiter if an enforced binding of its lock has changed since the last review,
    /// and shortens the wait if a policy asks for that.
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
