//! Evaluates one request by the bindings that match it.
//!
//! Bindings run by role, order and name. After a refusal only shadow bindings still run. Every
//! policy sees the TTL and wait that were asked for, and the priority that enforced bindings before
//! it have set.

use super::last_verdicts::LastVerdicts;
use super::link::{Link, Ruling};
use super::load_parts::LoadParts;
use super::question::{Occasion, Question};
use super::recording::{Step, StepOutcome};
use super::snapshot::Snapshot;
use crate::refusal::Refusal;
use leasehold_util::group::Grouping;
use leasehold_wire::api::{PolicyOperation, PolicyOutcome, Tier};
use std::sync::Arc;
use std::time::Instant;

/// The terms on which a request may go on. Of several adjustments the lowest counts.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Terms {
    /// The longest TTL that the grant may ever have. It may be above the one that was asked for.
    pub ttl_cap_ms: Option<u64>,
    /// Who set it.
    pub ttl_by: Option<Ruling>,
    /// A wait that is shorter than the one that was asked for.
    pub wait_ms: Option<u64>,
    /// Who set it.
    pub wait_by: Option<Ruling>,
    /// How long the request has waited before, in earlier parts of a long wait.
    pub waited_ms: u64,
    /// The priority in the queue.
    pub priority: Option<u8>,
    /// One for each enforced binding, in order.
    pub verdicts: Vec<Ruling>,
}

impl Terms {
    fn cap(&mut self, ttl_ms: Option<u64>, by: &Ruling) {
        if ttl_ms.is_some_and(|ms| self.ttl_cap_ms.is_none_or(|cap| ms < cap)) {
            self.ttl_cap_ms = ttl_ms;
            self.ttl_by = Some(by.clone());
        }
    }

    fn tighten(&mut self, outcome: &PolicyOutcome, asked_wait_ms: u64, by: &Ruling) {
        self.cap(outcome.ttl_ms, by);
        if outcome.wait_ms.is_some_and(|ms| ms < self.wait_ms.unwrap_or(asked_wait_ms)) {
            (self.wait_ms, self.wait_by) = (outcome.wait_ms, Some(by.clone()));
        }
        self.priority = self.priority.into_iter().chain(outcome.priority).min();
    }
}

/// The bindings that match one request.
#[derive(Debug, Clone)]
pub struct Chain {
    snapshot: Arc<Snapshot>,
    indexes: Vec<usize>,
    renewal: bool,
}

impl Chain {
    pub(super) fn find(
        snapshot: Arc<Snapshot>,
        resource: &str,
        operation: PolicyOperation,
    ) -> Option<Self> {
        let renewal = operation == PolicyOperation::Renew;
        let recorded = !renewal && snapshot.recording.is_on();
        let chain = Self { indexes: snapshot.matching(resource, renewal), snapshot, renewal };
        (recorded || !chain.is_empty()).then_some(chain)
    }

    /// Whether the request is only recorded.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.indexes.is_empty() && self.readable().is_ok()
    }

    /// Whether the answer can depend on the counts of the client.
    #[must_use]
    pub fn enforces_counts(&self) -> bool {
        self.links().any(|link| link.enforced() && link.reads.counts)
    }

    /// The parts of the load that the policies or the recording want of a request at this time.
    #[must_use]
    pub fn wanted_load(&self, now_ms: u64) -> LoadParts {
        let read = self.links().map(|link| link.reads).fold(LoadParts::NONE, LoadParts::union);
        let Snapshot { recording, has_upload, .. } = &*self.snapshot;
        let records_all = recording.is_on() && (*has_upload || recording.takes_load(now_ms));
        if records_all { LoadParts::ALL } else { read }
    }

    /// Whether an enforced binding has changed after this version of the catalog.
    #[must_use]
    pub fn changed_since(&self, version: u64) -> bool {
        self.links().any(|link| link.enforced() && link.since > version) || self.readable().is_err()
    }

    /// Whether an enforced verdict holds only for the moment, so that a waiter needs a new one at its turn.
    #[must_use]
    pub fn varies(&self) -> bool {
        self.links().any(|link| link.enforced() && link.varies())
    }

    /// Only the enforced bindings.
    #[must_use]
    pub fn enforced(mut self) -> Self {
        self.indexes.retain(|&index| self.snapshot.links[index].enforced());
        self
    }

    /// Only the shadow bindings that would evaluate a waiter again if they were enforced, or `None`
    /// without any. The waiter has arrived under this version of the catalog.
    #[must_use]
    pub fn shadows_of_turn(mut self, version: u64) -> Option<Self> {
        let would_ask = |link: &Link| !link.enforced() && (link.varies() || link.since > version);
        self.indexes.retain(|&index| would_ask(&self.snapshot.links[index]));
        (!self.indexes.is_empty()).then_some(self)
    }

    /// Only the bindings that can limit the TTL.
    #[must_use]
    pub fn limiting_ttl(mut self) -> Self {
        self.indexes.retain(|&index| self.snapshot.links[index].nature.limits_ttl);
        self
    }

    /// Whether a binding is in shadow mode.
    #[must_use]
    pub fn has_shadow_binding(&self) -> bool {
        self.links().any(|link| !link.enforced())
    }

    /// Whether a binding is enforced.
    #[must_use]
    pub fn has_enforced_binding(&self) -> bool {
        self.links().any(|link| link.enforced())
    }

    /// Whether a policy may read the previous grant.
    #[must_use]
    pub fn needs_previous(&self) -> bool {
        self.links().any(|link| link.needs_previous())
    }

    /// Whether the answer can depend on the previous grant.
    #[must_use]
    pub fn enforces_previous(&self) -> bool {
        self.links().any(|link| link.enforced() && link.needs_previous())
    }

    /// The bindings that count locks in their own way, and whether each is enforced.
    pub fn groupings(&self) -> impl Iterator<Item = (Arc<dyn Grouping>, bool)> {
        let counting = self.links().filter(|link| !link.rule().count_by.is_service());
        counting.map(|link| (Arc::clone(&link.bound) as Arc<dyn Grouping>, link.enforced()))
    }

    /// Whether [`Self::evaluate`] calls a large policy, and so needs a thread of its own.
    #[must_use]
    pub fn is_large(&self) -> bool {
        self.links().any(|link| link.module.tier == Tier::Large)
    }

    /// Whether the answer can depend on a large policy. Only then is a thread worth waiting for.
    #[must_use]
    pub fn enforces_large(&self) -> bool {
        self.links().any(|link| link.enforced() && link.module.tier == Tier::Large)
    }

    /// Whether an enforced version is still compiling.
    #[must_use]
    pub fn is_compiling(&self) -> bool {
        self.links().any(|link| link.enforced() && link.module.is_compiling())
    }

    /// Waits until each enforced version is compiled or has failed to.
    pub async fn compiled(&self) {
        for &index in &self.indexes {
            let link = &self.snapshot.links[index];
            if link.enforced() {
                link.module.compiled().await;
            }
        }
    }

    /// Asks the policies and records the request.
    pub fn evaluate(&self, question: impl Into<Question>, now: Instant) -> Result<Terms, Refusal> {
        self.run(question.into(), Tier::Large, now)
    }

    /// As [`Self::evaluate`], when no thread is free: large policies give no answer, the others run.
    pub fn busy(&self, question: impl Into<Question>, now: Instant) -> Result<Terms, Refusal> {
        self.run(question.into(), Tier::Standard, now)
    }

    fn run(&self, mut question: Question, up_to: Tier, mut now: Instant) -> Result<Terms, Refusal> {
        self.readable()?;
        let (recording, occasion) = (&self.snapshot.recording, question.occasion);
        let records = recording.is_on() && !occasion.is_later();
        let passes_failures = self.renewal || question.is_within_earlier_cap();
        let can_come_back = question.can_come_back();
        let mut steps = Vec::with_capacity(if records { self.indexes.len() } else { 0 });
        let of_service = (question.input.load.client_held, question.input.load.client_queued);
        let mut of_groups = std::mem::take(&mut question.counts).into_iter();
        let mut result = Ok(Terms::default());
        for link in self.links() {
            let (enforced, priority) = (link.enforced(), question.input.request.priority);
            let own = if link.rule().count_by.is_service() { None } else { of_groups.next() };
            let (counts, load) = (own.unwrap_or(of_service), &mut question.input.load);
            (load.client_held, load.client_queued) = counts;
            let mut ask = |question: &Question| {
                let answer = link.ask(question, up_to, recording, &mut now);
                let verdict = answer.as_ref().ok().map(|outcome| outcome.verdict);
                match &question.attempt {
                    Some(attempt) => attempt.note(link, verdict),
                    None => link.count(verdict),
                }
                answer
            };
            let is_final = |attempt: &LastVerdicts| attempt.is_final(link);
            let said = match &mut result {
                _ if !enforced && question.attempt.as_ref().is_some_and(is_final) => {
                    StepOutcome::NotAsked
                }
                _ if !enforced => ask(&question).map_or(StepOutcome::Failed, StepOutcome::from),
                Ok(admitted) if occasion != Occasion::LongerTtl => {
                    let (answer, request) = (ask(&question), &mut question.input.request);
                    let passed = match &answer {
                        Ok(outcome) => link.answered(outcome, can_come_back).inspect(|ruling| {
                            admitted.tighten(outcome, request.wait_ms, ruling);
                        }),
                        Err(no) => link.unanswered(no, passes_failures).inspect(|ruling| {
                            admitted.cap(question.earlier_cap_ms, ruling);
                        }),
                    };
                    request.priority = admitted.priority.unwrap_or(priority);
                    match passed {
                        Ok(ruling) => admitted.verdicts.push(ruling),
                        Err(problem) => result = Err(problem),
                    }
                    answer.map_or(StepOutcome::Failed, StepOutcome::from)
                }
                _ => StepOutcome::NotAsked,
            };
            if records {
                steps.push(Step { binding: Arc::clone(&link.recorded), priority, counts, said });
            }
        }
        if records {
            (question.input.load.client_held, question.input.load.client_queued) = of_service;
            recording.add(question, steps);
        }
        result
    }

    fn readable(&self) -> Result<(), Refusal> {
        if self.renewal { Ok(()) } else { self.snapshot.catalog.readable() }
    }

    fn links(&self) -> impl Iterator<Item = &Arc<Link>> {
        self.indexes.iter().map(|&index| &self.snapshot.links[index])
    }
}
