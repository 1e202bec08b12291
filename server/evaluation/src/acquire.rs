//! Evaluates and runs one acquire.

use super::quota_mutexes::{QuotaKey, QuotaMutexGuard};
use super::waiter::{Allowed, Attempt, conclude, has_same_content};
use super::{Evaluator, Verdict, input, send_again};
use leasehold_convert::ApiError;
use leasehold_core::command::Acquire;
use leasehold_node::{Call, Failure, Granted, Operation, Wait};
use leasehold_policy_host::{Chain, LastVerdicts, Terms};
use leasehold_wire::api::{Code, PolicyOperation, Problem};
use std::time::{Duration, Instant};

/// How long an acquire waits for an enforced policy that is being compiled. A short compilation then
/// refuses nobody, and a long one does not pile up requests.
const COMPILE_WAIT: Duration = Duration::from_secs(2);
/// How long an acquire waits behind others that count against the same quota. Each takes about one
/// commit, so a wait this long means overload.
const QUOTA_WAIT: Duration = Duration::from_secs(2);
/// The same in an independent batch. It outlasts the verdicts of a batch on another thread.
const SHARED_QUOTA_WAIT: Duration = Duration::from_millis(5);
/// For an operation of an independent batch that would wait for something other than its lock.
const NODE_IS_BUSY: Failure = Failure::ContinueAlone { is_held: false };

impl Evaluator {
    /// Acquires a lock on the terms of its policies. The command is boxed, or each of the futures
    /// that it passes through would hold a copy.
    pub async fn acquire(
        &self,
        call: Call,
        mut acquire: Box<Acquire>,
        wait: Wait,
    ) -> Result<Granted, ApiError> {
        acquire.approval.catalog_version = self.node.catalog_version();
        let may_have_policies = self.may_have_policies()?;
        if call.shares_answer {
            self.node.check_no_wait(call, &acquire)?;
        }
        if may_have_policies {
            self.node.check_gate(call, &acquire)?;
            self.node.check_holders(&acquire, wait)?;
            // Boxed, so that the future of an acquire without policies stays small.
            let last = LastVerdicts::default();
            return Box::pin(self.evaluate_and_acquire(call, acquire, wait, last)).await;
        }
        let mut last = None;
        let attempt = if wait.ms == 0 || call.shares_answer {
            conclude(
                self.node.acquire_reviewed(call, acquire, wait, (), &mut ()).await,
                &Terms::default(),
            )?
        } else {
            // A policy may be bound while it waits.
            let allowed = Allowed { acquire, wait, terms: Terms::default() };
            Box::pin(self.propose(call, allowed, (), last.insert(LastVerdicts::default()))).await?
        };
        match attempt {
            Attempt::Granted(granted) => Ok(granted),
            Attempt::Outdated(acquire) => {
                let last = last.unwrap_or_default();
                Box::pin(self.evaluate_and_acquire(call, acquire, wait, last)).await
            }
            Attempt::EvaluateAgain => Err(send_again().into()),
        }
    }

    /// Each further attempt follows a race that another request has won, so only the time bounds them.
    pub(crate) async fn evaluate_and_acquire(
        &self,
        call: Call,
        asked: Box<Acquire>,
        mut wait: Wait,
        last: LastVerdicts,
    ) -> Result<Granted, ApiError> {
        loop {
            let attempt = self.attempt(call, &asked, wait, &last).await;
            if attempt.as_ref().is_err_and(ApiError::continues_alone) {
                last.discard();
            }
            match attempt? {
                Attempt::Granted(granted) => return Ok(granted),
                // It is its ticket's turn, and only a request that waits can answer the call.
                Attempt::Outdated(_) if self.node.ticket_of(&asked).is_some() => {
                    wait.ms = wait.ms.max(1)
                }
                Attempt::Outdated(_) | Attempt::EvaluateAgain => {}
            }
            if Instant::now() >= call.give_up_at() {
                return Err(send_again().into());
            }
            tokio::task::yield_now().await;
        }
    }

    async fn attempt(
        &self,
        call: Call,
        asked: &Acquire,
        wait: Wait,
        last: &LastVerdicts,
    ) -> Result<Attempt, ApiError> {
        let mut acquire = Box::new(asked.clone());
        acquire.approval.catalog_version = self.node.catalog_version();
        self.policies.sync().await?;
        let (verdict, quota_mutexes) = match self.cap_unless_new(asked) {
            None => self.evaluate_new(call, &mut acquire, wait.ms, last).await?,
            Some(_) if call.shares_answer => return Err(NODE_IS_BUSY.into()),
            // Rare paths are boxed: their size would be copied with every request.
            Some(_) => Box::pin(self.evaluate_repeat(call, &mut acquire, wait.ms, last)).await?,
        };
        let terms = match verdict {
            Ok(terms) => terms,
            Err(mut problem) => {
                drop(quota_mutexes);
                if is_denial(&problem)
                    && !Box::pin(self.make_denial_final(&acquire, &mut problem)).await?
                {
                    return Ok(Attempt::EvaluateAgain);
                }
                return Err(problem.into());
            }
        };

        let is_new = !is_repeat(&acquire);
        let wait = Wait { ms: terms.wait_ms.unwrap_or(wait.ms), ..wait };
        let proposed = Instant::now();
        let allowed = Allowed { acquire, wait, terms };
        let attempt = self.propose(call, allowed, quota_mutexes, last).await?;
        if is_new && let Attempt::Granted(granted) = &attempt {
            self.record_latency(call, proposed, granted);
        }
        Ok(attempt)
    }

    /// What [`Self::evaluate`] does for one new acquire, which is the common case.
    async fn evaluate_new(
        &self,
        call: Call,
        acquire: &mut Acquire,
        wait_ms: u64,
        last: &LastVerdicts,
    ) -> Result<(Verdict<Terms>, Vec<QuotaMutexGuard>), ApiError> {
        let chain = self.policies.engine.chain(acquire.resource.as_str(), PolicyOperation::Acquire);
        let Some(chain) = chain else { return Ok((Ok(Terms::default()), Vec::new())) };
        // A large policy waits for a thread of its own.
        if call.shares_answer && (chain.is_compiling() || chain.is_large()) {
            return Err(NODE_IS_BUSY.into());
        }
        wait_until_compiled(call, &chain).await;
        let counted = input::enforced_counts(&chain, acquire);
        let quota_mutexes = self.lock_counts(call, counted).await?;
        let question = self.of_acquire(&chain, acquire, wait_ms, |_| 0).in_attempt(last);
        Ok((self.terms(call, chain, question, acquire).await, quota_mutexes))
    }

    /// Evaluates it like a batch of one. By then it may have become new.
    async fn evaluate_repeat(
        &self,
        call: Call,
        acquire: &mut Acquire,
        wait_ms: u64,
        last: &LastVerdicts,
    ) -> Result<(Verdict<Terms>, Vec<QuotaMutexGuard>), ApiError> {
        let mut operation = [Operation::Acquire(acquire.clone())];
        let (mut verdicts, quota_mutexes) =
            self.evaluate(call, &mut operation, std::slice::from_ref(last), wait_ms).await?;
        let ([Operation::Acquire(evaluated)], Some(verdict)) = (operation, verdicts.pop()) else {
            return Err(send_again().into());
        };
        *acquire = evaluated;
        Ok((verdict, quota_mutexes))
    }

    /// Ends the wait of a denied acquire. Returns false if an earlier attempt of it got further
    /// meanwhile: a denial is final, so it must leave neither a ticket nor a grant behind.
    pub(crate) async fn make_denial_final(
        &self,
        asked: &Acquire,
        denial: &mut Problem<'static>,
    ) -> Result<bool, Failure> {
        match self.node.ticket_of(asked) {
            Some(ticket) if is_repeat(asked) && has_same_content(&ticket, asked) => {
                self.note_denial(asked, Some(&ticket), denial);
                self.node.dismiss(&ticket).await
            }
            _ => Ok(!self.node.will_remember(asked).await),
        }
    }

    /// It counts from the proposal, or from the end of the wait. So no slow client or policy can
    /// raise the latency that others see.
    fn record_latency(&self, call: Call, proposed: Instant, granted: &Granted) {
        let has_waited = granted.grant.ticket.is_some();
        let from = if has_waited { proposed.max(call.received + granted.waited) } else { proposed };
        self.latency.record(from.elapsed(), Instant::now());
    }

    /// Locks each count of a client or group that an enforced policy reads. Otherwise two
    /// concurrent acquires would see the same count, and together exceed a quota.
    pub(crate) async fn lock_counts(
        &self,
        call: Call,
        counted: Vec<QuotaKey>,
    ) -> Result<Vec<QuotaMutexGuard>, Failure> {
        if counted.is_empty() {
            return Ok(Vec::new());
        }
        let (timeout, failure) = if call.shares_answer {
            (SHARED_QUOTA_WAIT, NODE_IS_BUSY)
        } else {
            (QUOTA_WAIT, Failure::Overloaded)
        };
        let quota_mutexes =
            tokio::time::timeout(timeout, self.quota_mutexes.take_on_arrival(&counted)).await;
        quota_mutexes.map_err(|_| failure)
    }

    /// The TTL cap for an acquire that is not new. Under it the core grants nothing new.
    pub(crate) fn cap_unless_new(&self, acquire: &Acquire) -> Option<u64> {
        if self.node.remembers(acquire) {
            return Some(Acquire::REPEAT_ONLY);
        }
        self.ttl_ms(acquire).is_none().then_some(Acquire::DEAD_LEASE)
    }
}

/// A chain that is still compiling afterwards refuses the acquire, whatever its failure mode.
pub(crate) async fn wait_until_compiled(call: Call, chain: &Chain) {
    if chain.is_compiling() {
        let until = call.received + COMPILE_WAIT;
        let until = call.deadline.map_or(until, |deadline| deadline.min(until));
        let _ = tokio::time::timeout_at(until.into(), chain.compiled()).await;
    }
}

/// Whether the acquire has been capped as a repeat.
pub(crate) fn is_repeat(acquire: &Acquire) -> bool {
    acquire.ttl_cap_ms == Some(Acquire::REPEAT_ONLY)
}

/// A problem with a token refuses only the renewal that a repeat of a grant would be.
pub(crate) fn is_denial(problem: &Problem<'_>) -> bool {
    problem.is_not_yet() || (problem.code == Code::PolicyDenied && problem.token.is_none())
}
