//! Judges and runs acquires, alone or in a batch.

use super::terms;
use super::turns::Turn;
use super::{Judge, Verdict, merge, retain_allowed, send_again, was_new};
use crate::failure::Fault;
use leasehold_core::command::Acquire;
use leasehold_node::{AtRevision, Call, Failure, Granted, Operated, Operation, Wait};
use leasehold_policy_host::{Chain, Terms};
use leasehold_util::metrics::GaugeGuard;
use leasehold_wire::{Code, PolicyOperation};
use std::collections::HashMap;
use std::time::{Duration, Instant};

/// How long a request waits for an enforced version that is being compiled.
const COMPILE_WAIT: Duration = Duration::from_secs(2);

impl Judge {
    pub(crate) async fn acquire(
        &self,
        call: Call,
        acquire: Acquire,
        wait: Wait,
    ) -> Result<Granted, Fault> {
        if self.may_have_policies()? {
            self.node.check_gate(call, &acquire)?;
            // Boxed, so that the future of an acquire without policies stays small.
            return Box::pin(self.judged(call, acquire, wait)).await;
        }
        let _waiting = (wait.ms > 0).then(|| GaugeGuard::new(&self.waiting));
        Ok(self.node.acquire_in_turn(call, acquire, wait, ()).await?)
    }

    /// A repeat whose id is forgotten before it is applied is judged again, as a new request.
    pub(super) async fn judged(
        &self,
        call: Call,
        asked: Acquire,
        wait: Wait,
    ) -> Result<Granted, Fault> {
        for _ in 0..2 {
            let mut operation = [Operation::Acquire(asked.clone())];
            let (mut verdicts, mut turn) = self.judge(call, &mut operation, wait.ms).await?;
            let ([Operation::Acquire(mut acquire)], Some(verdict)) = (operation, verdicts.pop())
            else {
                break;
            };
            let terms = match verdict {
                Ok(terms) => terms,
                Err(problem) => {
                    turn.clear();
                    // A denial is final, so it must not answer the repeat of a request in flight.
                    // One with a token is that of a renewal.
                    let is_denial = problem.code == Code::PolicyDenied && problem.token.is_none();
                    if !is_denial || !self.node.will_remember(&asked).await {
                        return Err(problem.into());
                    }
                    acquire.ttl_cap_ms = Some(Acquire::REPEAT_ONLY);
                    Terms::default()
                }
            };
            let wait = Wait { ms: terms.wait_ms.unwrap_or(wait.ms), ..wait };
            match self.propose(call, acquire, wait, turn).await {
                Err(failure) if was_new(&failure) => {}
                Err(failure) => {
                    let mut fault = Fault::from(failure);
                    terms::name_cause(&mut fault.problem, &terms);
                    return Err(fault);
                }
                Ok(granted) => return Ok(granted),
            }
        }
        Err(send_again().into())
    }

    /// Measures from the proposal on: no slow client or policy can raise the latency that others see.
    async fn propose(
        &self,
        call: Call,
        acquire: Acquire,
        wait: Wait,
        turn: Vec<Turn>,
    ) -> Result<Granted, Failure> {
        let _waiting = (wait.ms > 0).then(|| GaugeGuard::new(&self.waiting));
        let (mut since, is_new) =
            (Instant::now(), acquire.ttl_cap_ms != Some(Acquire::REPEAT_ONLY));
        let granted = self.node.acquire_in_turn(call, acquire, wait, turn).await?;
        if granted.grant.ticket.is_some() {
            since = since.max(call.received + granted.waited);
        }
        if is_new {
            self.latency.record(since.elapsed(), Instant::now());
        }
        Ok(granted)
    }

    /// A refusal is the result of its operation.
    pub(crate) async fn batch(
        &self,
        call: Call,
        mut operations: Vec<Operation>,
    ) -> Result<AtRevision<Vec<Verdict<Operated>>>, Fault> {
        let judged = self.may_have_policies()?;
        let (verdicts, turns) = match judged {
            true => self.judge(call, &mut operations, 0).await?,
            false => (vec![Ok(Terms::default()); operations.len()], Vec::new()),
        };
        let timed = judged && !renews(&operations);
        retain_allowed(&mut operations, &verdicts);
        let proposed = Instant::now();
        let AtRevision { value, revision } = self.node.batch(call, operations, turns).await?;
        if timed && value.iter().any(|it| matches!(it, Ok(Operated::Granted(_)))) {
            self.latency.record(proposed.elapsed(), Instant::now());
        }
        Ok(AtRevision { value: merge(verdicts, value, terms::name_cause), revision })
    }

    /// Writes the policies' terms into the acquires. Returns a verdict for each operation, and the
    /// turns of their clients.
    ///
    /// All are judged before the first runs. So an allowed acquire counts as held for the later
    /// ones of its client, and a release makes no room under a quota.
    async fn judge(
        &self,
        call: Call,
        operations: &mut [Operation],
        wait_ms: u64,
    ) -> Result<(Vec<Verdict<Terms>>, Vec<Turn>), Fault> {
        self.policies.sync().await?;
        let (renews, many) = (renews(operations), operations.len() > 1);
        let mut renewals = self.renewals(call).await?;
        let mut verdicts = Vec::with_capacity(operations.len());
        for operation in &*operations {
            let verdict = match (operation, &mut renewals) {
                (Operation::Acquire(acquire), Some(renewals)) => renewals.repeat(acquire).await,
                (Operation::Renew(grant, ttl), Some(renewals)) => renewals.grant(grant, *ttl).await,
                _ => Ok(()),
            };
            verdicts.push(verdict.map(|()| Terms::default()));
        }
        let mut new = Vec::new();
        for (operation, verdict) in operations.iter_mut().zip(&mut verdicts) {
            let (Operation::Acquire(acquire), Ok(_)) = (operation, &verdict) else { continue };
            let resource = acquire.resource.as_str();
            let chain = self.policies.engine.chain(resource, PolicyOperation::Acquire);
            if let Some(cap_ms) = self.unjudged_cap(acquire) {
                acquire.ttl_cap_ms = chain.map(|_| cap_ms);
                continue;
            }
            // A renewal cannot wait that long.
            if let Some(chain) = chain.as_ref().filter(|chain| chain.is_compiling() && !renews) {
                let until = call.received + COMPILE_WAIT;
                let until = call.deadline.map_or(until, |deadline| deadline.min(until));
                // After that the acquire is refused, whatever the binding's failure mode.
                let _ = tokio::time::timeout_at(until.into(), chain.compiled()).await;
            }
            new.push((acquire, chain, verdict));
        }
        let bound = new.iter().filter(|(_, chain, _)| chain.as_ref().is_some_and(Chain::enforces));
        let owners: Vec<_> = bound.map(|(acquire, ..)| &acquire.owner).collect();
        let turns = self.turns.take(&owners).await;
        let mut allowed = HashMap::new();
        for (acquire, chain, verdict) in new {
            let earlier = allowed.get(&acquire.owner).copied().unwrap_or(0);
            if let Some(chain) = chain {
                if many && !chain.is_empty() {
                    // Other requests of this thread wait for one chain at most.
                    tokio::task::yield_now().await;
                }
                *verdict = self.terms(call, chain, acquire, wait_ms, earlier).await;
            }
            if many && verdict.is_ok() {
                allowed.insert(acquire.owner.clone(), earlier + 1);
            }
        }
        Ok((verdicts, turns))
    }

    /// The TTL cap for an acquire that needs no judging. Under it the core grants nothing new.
    fn unjudged_cap(&self, acquire: &Acquire) -> Option<u64> {
        if self.node.remembers(acquire) {
            return Some(Acquire::REPEAT_ONLY);
        }
        self.ttl_ms(acquire).is_none().then_some(Acquire::DEAD_LEASE)
    }
}

fn renews(operations: &[Operation]) -> bool {
    operations.iter().any(|operation| matches!(operation, Operation::Renew(..)))
}
