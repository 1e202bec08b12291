//! Evaluates and runs acquires, alone or in a batch.

use super::quota_mutexes::{QuotaKey, QuotaMutexGuard};
use super::waiter::{Allowed, Attempt};
use super::{Evaluator, Verdict, merge, retain_allowed, send_again};
use super::{input, terms};
use leasehold_convert::{ApiError, problem};
use leasehold_core::command::Acquire;
use leasehold_core::outcome::Refusal;
use leasehold_core::row::Ticket;
use leasehold_node::{AtRevision, Call, Failure, Granted, Operated, Operation, Wait};
use leasehold_policy_host::{Chain, Terms};
use leasehold_wire::api::{Code, PolicyOperation, Problem};
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// How long an acquire waits for an enforced policy that is being compiled. A short compilation then
/// refuses nobody, and a long one does not pile up requests.
const COMPILE_WAIT: Duration = Duration::from_secs(2);
/// How long an acquire waits behind others that count against the same quota. Each takes about one
/// commit, so a wait this long means overload.
const QUOTA_WAIT: Duration = Duration::from_secs(2);
/// How often one acquire is evaluated before the client must send it again. Each further attempt
/// takes a lost race for its request id, which is rare.
const ATTEMPTS_MAX: usize = 3;

/// An acquire that the policies have yet to evaluate.
struct Candidate<'a> {
    acquire: &'a mut Acquire,
    chain: Option<Chain>,
    verdict: &'a mut Verdict<Terms>,
}

impl Evaluator {
    /// Acquires a lock on the terms of its policies. The command is boxed, or each of the futures
    /// that it passes through would hold a copy.
    pub async fn acquire(
        &self,
        call: Call,
        acquire: Box<Acquire>,
        wait: Wait,
    ) -> Result<Granted, ApiError> {
        let catalog_version = self.node.catalog_version();
        if self.may_have_policies()? {
            self.node.check_gate(call, &acquire)?;
            // Boxed, so that the future of an acquire without policies stays small.
            return Box::pin(self.evaluate_and_acquire(call, acquire, wait)).await;
        }
        if wait.ms == 0 {
            return Ok(self.node.acquire_reviewed(call, acquire, wait, (), &mut ()).await?);
        }
        // A policy may be bound while it waits.
        let allowed = Allowed { acquire, wait, terms: Terms::default(), catalog_version };
        match Box::pin(self.propose(call, allowed, ())).await? {
            Attempt::Granted(granted) => Ok(granted),
            Attempt::EvaluateAgain => Err(send_again().into()),
        }
    }

    pub(crate) async fn evaluate_and_acquire(
        &self,
        call: Call,
        asked: Box<Acquire>,
        wait: Wait,
    ) -> Result<Granted, ApiError> {
        for _ in 0..ATTEMPTS_MAX {
            if let Attempt::Granted(granted) = self.attempt(call, &asked, wait).await? {
                return Ok(granted);
            }
        }
        Err(send_again().into())
    }

    async fn attempt(&self, call: Call, asked: &Acquire, wait: Wait) -> Result<Attempt, ApiError> {
        let catalog_version = self.node.catalog_version();
        self.policies.sync().await?;
        let ticket = self.repeated_ticket(asked);
        let mut acquire = Box::new(asked.clone());
        let (verdict, quota_mutexes) = match self.cap_unless_new(asked) {
            None => self.evaluate_new(call, &mut acquire, wait.ms).await?,
            // Rare paths are boxed: their size would be copied with every request.
            Some(_) => Box::pin(self.evaluate_repeat(call, &mut acquire, wait.ms)).await?,
        };
        let terms = match verdict {
            Ok(terms) => terms,
            Err(problem) => {
                drop(quota_mutexes);
                return Box::pin(self.refuse(asked, ticket.as_deref(), problem)).await;
            }
        };

        let is_new = !is_repeat(&acquire);
        let wait = Wait { ms: terms.wait_ms.unwrap_or(wait.ms), ..wait };
        let proposed = Instant::now();
        let allowed = Allowed { acquire, wait, terms, catalog_version };
        let attempt = self.propose(call, allowed, quota_mutexes).await?;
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
    ) -> Result<(Verdict<Terms>, Vec<QuotaMutexGuard>), ApiError> {
        let chain = self.policies.engine.chain(acquire.resource.as_str(), PolicyOperation::Acquire);
        let Some(chain) = chain else { return Ok((Ok(Terms::default()), Vec::new())) };
        wait_until_compiled(call, &chain).await;
        let counted = input::enforced_counts(&chain, acquire);
        let quota_mutexes = self.lock_counts(counted).await?;
        let question = self.of_acquire((call, &chain), acquire, wait_ms, |_| 0);
        Ok((self.terms(call, chain, question, acquire).await, quota_mutexes))
    }

    /// Evaluates it like a batch of one. By then it may have become new.
    async fn evaluate_repeat(
        &self,
        call: Call,
        acquire: &mut Acquire,
        wait_ms: u64,
    ) -> Result<(Verdict<Terms>, Vec<QuotaMutexGuard>), ApiError> {
        let mut operation = [Operation::Acquire(acquire.clone())];
        let (mut verdicts, quota_mutexes) = self.evaluate(call, &mut operation, wait_ms).await?;
        let ([Operation::Acquire(evaluated)], Some(verdict)) = (operation, verdicts.pop()) else {
            return Err(send_again().into());
        };
        *acquire = evaluated;
        Ok((verdict, quota_mutexes))
    }

    /// `ticket` is that of the waiter which the acquire repeats.
    async fn refuse(
        &self,
        asked: &Acquire,
        ticket: Option<&Ticket>,
        problem: Box<Problem<'static>>,
    ) -> Result<Attempt, ApiError> {
        // A problem with a token refuses only the renewal that a repeat of a grant would be.
        let is_denial = problem.code == Code::PolicyDenied && problem.token.is_none();
        if is_denial && let Some(ticket) = ticket {
            self.node.dismiss(ticket).await?;
        } else if is_denial && self.node.will_remember(asked).await {
            // A denial is final, so it must not answer the repeat of a request that was in flight.
            return Ok(Attempt::EvaluateAgain);
        }
        Err(problem.into())
    }

    /// It counts from the proposal, or from the end of the wait. So no slow client or policy can
    /// raise the latency that others see.
    fn record_latency(&self, call: Call, proposed: Instant, granted: &Granted) {
        let has_waited = granted.grant.ticket.is_some();
        let from = if has_waited { proposed.max(call.received + granted.waited) } else { proposed };
        self.latency.record(from.elapsed(), Instant::now());
    }

    /// Runs the operations that the policies allow. A refusal is the result of its operation.
    pub async fn batch(
        &self,
        call: Call,
        mut operations: Vec<Operation>,
    ) -> Result<AtRevision<Vec<Verdict<Operated>>>, ApiError> {
        let has_policies = self.may_have_policies()?;
        let (mut verdicts, quota_mutexes) = match has_policies {
            true => self.evaluate(call, &mut operations, 0).await?,
            false => (vec![Ok(Terms::default()); operations.len()], Vec::new()),
        };
        for (operation, verdict) in operations.iter().zip(&mut verdicts) {
            if let (Operation::Renew(grant, Some(ttl_ms)), Ok(terms)) = (operation, verdict) {
                self.count_longer_ttl_in_shadow(call, grant, *ttl_ms);
                *terms = self.terms_of(grant.token);
            }
        }
        let timed = has_policies && !renews(&operations);
        retain_allowed(&mut operations, &verdicts);
        let proposed = Instant::now();
        let AtRevision { value, revision } =
            self.node.batch(call, operations, quota_mutexes).await?;
        if timed && value.iter().any(|it| matches!(it, Ok(Operated::Granted(_)))) {
            self.latency.record(proposed.elapsed(), Instant::now());
        }
        Ok(AtRevision { value: merge(verdicts, value, terms::name_cause), revision })
    }

    /// Writes the policies' terms into the acquires. Returns a verdict for each operation, and the
    /// locks on the counts that they have read.
    ///
    /// | operation | the policies evaluate it as |
    /// | --- | --- |
    /// | a new acquire | an acquire |
    /// | the repeat of a queued acquire | a waiter |
    /// | a renewal, or the repeat of a granted acquire | a renewal |
    /// | any other repeat, an acquire on a dead lease, a release | nothing: it gains no lock |
    ///
    /// All are evaluated before the first runs. So an allowed acquire counts as held for the later
    /// ones of its client, and a release makes no room under a quota.
    async fn evaluate(
        &self,
        call: Call,
        operations: &mut [Operation],
        wait_ms: u64,
    ) -> Result<(Vec<Verdict<Terms>>, Vec<QuotaMutexGuard>), ApiError> {
        self.policies.sync().await?;
        let is_batch = operations.len() > 1;
        let mut verdicts = self.evaluate_renewals(call, operations).await?;
        let candidates = self.select_candidates(call, operations, &mut verdicts).await;
        let mut counted = Vec::new();
        for Candidate { acquire, chain, .. } in &candidates {
            if let Some(chain) = chain
                && !is_repeat(acquire)
            {
                counted.extend(input::enforced_counts(chain, acquire));
            }
        }
        let quota_mutexes = self.lock_counts(counted).await?;
        self.evaluate_candidates(call, candidates, wait_ms, is_batch).await;
        Ok((verdicts, quota_mutexes))
    }

    /// Returns a verdict for each operation. One that extends no lease is allowed so far.
    async fn evaluate_renewals(
        &self,
        call: Call,
        operations: &[Operation],
    ) -> Result<Vec<Verdict<Terms>>, ApiError> {
        let mut renewals = self.renewals(call).await?;
        let mut verdicts = Vec::with_capacity(operations.len());
        for operation in operations {
            let verdict = match (operation, &mut renewals) {
                (Operation::Acquire(acquire), Some(renewals)) => renewals.repeat(acquire).await,
                (Operation::Renew(grant, ttl), Some(renewals)) => renewals.grant(grant, *ttl).await,
                _ => Ok(()),
            };
            verdicts.push(verdict.map(|()| Terms::default()));
        }
        Ok(verdicts)
    }

    /// Selects the new acquires and the repeats of waiters, and waits for their policies to compile.
    async fn select_candidates<'a>(
        &self,
        call: Call,
        operations: &'a mut [Operation],
        verdicts: &'a mut [Verdict<Terms>],
    ) -> Vec<Candidate<'a>> {
        // A lease could expire while its renewal waits for the compiler.
        let may_wait = !renews(operations);
        let mut candidates = Vec::new();
        for (operation, verdict) in operations.iter_mut().zip(verdicts) {
            let Operation::Acquire(acquire) = operation else { continue };
            if verdict.is_err() {
                continue;
            }
            let resource = acquire.resource.as_str();
            let chain = self.policies.engine.chain(resource, PolicyOperation::Acquire);
            let mut candidate = Candidate { acquire, chain, verdict };
            if !self.screen(&mut candidate) {
                continue;
            }
            if may_wait && let Some(chain) = &candidate.chain {
                wait_until_compiled(call, chain).await;
            }
            candidates.push(candidate);
        }
        candidates
    }

    /// Returns whether the policies must evaluate the acquire. Caps one that is not new, so that it
    /// cannot gain a lock if the state changes before it is applied.
    fn screen(&self, candidate: &mut Candidate<'_>) -> bool {
        let acquire = &mut *candidate.acquire;
        let Some(cap_ms) = self.cap_unless_new(acquire) else { return true };
        acquire.ttl_cap_ms = candidate.chain.is_some().then_some(cap_ms);
        let is_queued = self.node.ticket_of(acquire).is_some();
        if !is_queued || candidate.chain.as_ref().is_none_or(Chain::is_empty) {
            return false;
        }
        if self.repeated_ticket(acquire).is_none() {
            // It must not take the waiter's place with content that no policy has seen.
            let reused = problem::of(Failure::Refused(Refusal::RequestReused));
            *candidate.verdict = Err(reused.into());
            return false;
        }
        true
    }

    /// Locks each count of a client or group that an enforced policy reads. Otherwise two
    /// concurrent acquires would see the same count, and together exceed a quota.
    async fn lock_counts(&self, counted: Vec<QuotaKey>) -> Result<Vec<QuotaMutexGuard>, Failure> {
        if counted.is_empty() {
            return Ok(Vec::new());
        }
        let quota_mutexes =
            tokio::time::timeout(QUOTA_WAIT, self.quota_mutexes.take(&counted)).await;
        quota_mutexes.map_err(|_| Failure::Overloaded)
    }

    /// Runs the policies of each candidate in order, and writes its verdict.
    async fn evaluate_candidates(
        &self,
        call: Call,
        candidates: Vec<Candidate<'_>>,
        wait_ms: u64,
        is_batch: bool,
    ) {
        // The acquires allowed so far, which the node's counts do not include yet.
        let mut allowed = HashMap::<QuotaKey, u32>::new();
        for Candidate { acquire, chain, verdict } in candidates {
            let Some(chain) = chain else {
                *allowed.entry(QuotaKey::Client(acquire.owner.clone())).or_default() += 1;
                continue;
            };
            if is_batch && !chain.is_empty() {
                // Other requests of this thread wait for one chain at most.
                tokio::task::yield_now().await;
            }
            if is_repeat(acquire) {
                *verdict = self.evaluate_waiter(call, chain, acquire, wait_ms).await;
                // A waiter that a policy refuses or cuts short loses its place in the queue.
                acquire.keep_place &= verdict.as_ref().is_ok_and(|terms| terms.wait_ms.is_none());
                continue;
            }
            let mut counts_for: Vec<QuotaKey> = Vec::new();
            if is_batch {
                counts_for.extend(input::counted(&chain, acquire));
            }
            let earlier = |who| allowed.get(&who).copied().unwrap_or(0);
            let question = self.of_acquire((call, &chain), acquire, wait_ms, earlier);
            *verdict = self.terms(call, chain, question, acquire).await;
            if verdict.is_ok() {
                for who in counts_for {
                    *allowed.entry(who).or_default() += 1;
                }
            }
        }
    }

    /// The TTL cap for an acquire that is not new. Under it the core grants nothing new.
    fn cap_unless_new(&self, acquire: &Acquire) -> Option<u64> {
        if self.node.remembers(acquire) {
            return Some(Acquire::REPEAT_ONLY);
        }
        self.ttl_ms(acquire).is_none().then_some(Acquire::DEAD_LEASE)
    }
}

/// A chain that is still compiling afterwards refuses the acquire, whatever its failure mode.
async fn wait_until_compiled(call: Call, chain: &Chain) {
    if chain.is_compiling() {
        let until = call.received + COMPILE_WAIT;
        let until = call.deadline.map_or(until, |deadline| deadline.min(until));
        let _ = tokio::time::timeout_at(until.into(), chain.compiled()).await;
    }
}

/// Whether [`Evaluator::screen`] has capped the acquire as a repeat.
fn is_repeat(acquire: &Acquire) -> bool {
    acquire.ttl_cap_ms == Some(Acquire::REPEAT_ONLY)
}

fn renews(operations: &[Operation]) -> bool {
    operations.iter().any(|operation| matches!(operation, Operation::Renew(..)))
}
