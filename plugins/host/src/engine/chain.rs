//! Evaluates one request with its *chain*: the bindings that match its resource.
//!
//! A *binding* applies a policy to the locks that match a pattern. Each binding in a chain is a
//! [`Link`]. Those of admins run first, then those of operators, then those of teams. Within each
//! group they run by `role` (validation before admission), `order` and name. The first enforced
//! binding that refuses the request decides it, and the later enforced bindings are skipped.
//! Bindings in shadow mode, whose verdicts are only counted, run in any case.
//!
//! A policy may also *adjust* a request: cap its TTL, shorten its wait, or set its priority. If no
//! binding refuses, the adjustments are combined into [`Terms`]. Every policy sees the TTL and the
//! wait that the client asked for, and the priority that the enforced bindings before it have set.
//! Finally, the request and its verdicts are recorded for *back-tests*, which try another policy on
//! past requests.
//!
//! The other methods of [`Chain`] tell the caller beforehand what the chain needs, so that the
//! caller can skip costly work such as looking up the lock's previous grant.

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

/// The combined adjustments under which the enforced bindings allow a request. If several bindings
/// adjust the same value, the lowest wins.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Terms {
    /// The longest TTL that the grant may ever have. It may be above the one that was asked for.
    pub ttl_cap_ms: Option<u64>,
    /// The policy that has set `ttl_cap_ms`.
    pub ttl_by: Option<Ruling>,
    /// A wait that is shorter than the one that was asked for.
    pub wait_ms: Option<u64>,
    /// The policy that has set `wait_ms`.
    pub wait_by: Option<Ruling>,
    /// How long the request has waited before, in earlier parts of a long wait.
    pub waited_ms: u64,
    /// The priority in the queue.
    pub priority: Option<u8>,
    /// The verdict of each enforced binding, in the order in which they ran.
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
    /// The positions of the chain's bindings in `snapshot.links`, in ascending order.
    indexes: Vec<usize>,
    renewal: bool,
}

impl Chain {
    /// Returns `None` if there is nothing to do. An acquire that matches no binding still gets an
    /// empty chain if it must be recorded, or must be refused because the catalog is unreadable.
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

    /// Whether nothing can refuse the request, so that evaluating it only records it.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.indexes.is_empty() && self.readable().is_ok()
    }

    /// Whether an enforced policy may read how many locks the client holds and waits for.
    #[must_use]
    pub fn enforces_counts(&self) -> bool {
        self.links().any(|link| link.enforced() && link.reads.counts)
    }

    /// The parts of the *load* (the figures of how busy the client, the lock and the node are) that
    /// the caller must gather for this request. These are the parts that its policies read, or all
    /// parts if the recording wants them for later back-tests. It always wants them if an uploaded
    /// policy is stored, and otherwise for a limited number of requests a second. A call may count
    /// against that number.
    #[must_use]
    pub fn wanted_load(&self, now_ms: u64) -> LoadParts {
        let read = self.links().map(|link| link.reads).fold(LoadParts::NONE, LoadParts::union);
        let Snapshot { recording, has_upload, .. } = &*self.snapshot;
        let records_all = recording.is_on() && (*has_upload || recording.takes_load(now_ms));
        if records_all { LoadParts::ALL } else { read }
    }

    /// Whether an enforced binding of this chain was made or changed after the catalog (the
    /// replicated policies and bindings) had the given `version`. Also true if the catalog is
    /// unreadable, so that the request is evaluated again and refused.
    #[must_use]
    pub fn changed_since(&self, version: u64) -> bool {
        self.links().any(|link| link.enforced() && link.since > version) || self.readable().is_err()
    }

    /// Whether an enforced verdict can change while the request waits. The waiter must then be
    /// evaluated again at its turn, when the lock becomes available to it.
    #[must_use]
    pub fn varies(&self) -> bool {
        self.links().any(|link| link.enforced() && link.varies())
    }

    /// Drops the bindings that are in shadow mode.
    #[must_use]
    pub fn enforced(mut self) -> Self {
        self.indexes.retain(|&index| self.snapshot.links[index].enforced());
        self
    }

    /// Keeps only the shadow bindings that would evaluate a waiter again at its turn if they were
    /// enforced. `version` is the catalog's version when the waiter arrived. Returns `None` if no
    /// binding is left.
    #[must_use]
    pub fn shadows_of_turn(mut self, version: u64) -> Option<Self> {
        let would_ask = |link: &Link| !link.enforced() && (link.varies() || link.since > version);
        self.indexes.retain(|&index| would_ask(&self.snapshot.links[index]));
        (!self.indexes.is_empty()).then_some(self)
    }

    /// Keeps only the bindings that can take part in limiting the TTL.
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

    /// Whether any policy of the chain may read the lock's previous grant.
    #[must_use]
    pub fn needs_previous(&self) -> bool {
        self.links().any(|link| link.needs_previous())
    }

    /// Whether an enforced policy may read the lock's previous grant.
    #[must_use]
    pub fn enforces_previous(&self) -> bool {
        self.links().any(|link| link.enforced() && link.needs_previous())
    }

    /// The bindings that count locks in groups of their own (`count_by`), each with whether it is
    /// enforced. [`Question::counts`] must have one entry for each, in this order.
    pub fn groupings(&self) -> impl Iterator<Item = (Arc<dyn Grouping>, bool)> {
        let counting = self.links().filter(|link| !link.rule().count_by.is_service());
        counting.map(|link| (Arc::clone(&link.bound) as Arc<dyn Grouping>, link.enforced()))
    }

    /// Whether the chain has a large policy, such as one with an embedded interpreter. Such a
    /// policy is slow, so [`Self::evaluate`] must then run on a thread that may block.
    #[must_use]
    pub fn is_large(&self) -> bool {
        self.links().any(|link| link.module.tier == Tier::Large)
    }

    /// Whether a large policy is enforced. Only then does the response depend on a large policy.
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

    /// Runs the policies and records the request. Returns the terms, or the error for the client.
    pub fn evaluate(&self, question: impl Into<Question>, now: Instant) -> Result<Terms, Refusal> {
        self.run(question.into(), Tier::Large, now)
    }

    /// Like [`Self::evaluate`], for when no thread for large policies is free. Each large policy
    /// fails as busy without being run, and the other policies run as usual.
    pub fn busy(&self, question: impl Into<Question>, now: Instant) -> Result<Terms, Refusal> {
        self.run(question.into(), Tier::Standard, now)
    }

    /// Evaluates the chain. Policies above the tier `up_to` fail as busy.
    fn run(&self, mut question: Question, up_to: Tier, mut now: Instant) -> Result<Terms, Refusal> {
        self.readable()?;
        let (recording, occasion) = (&self.snapshot.recording, question.occasion);
        let records = recording.is_on() && !occasion.is_later();
        // A failing policy must not cost a holder its lock, or a TTL that it was already allowed.
        let passes_failures = self.renewal || question.is_within_earlier_cap();
        let can_come_back = question.can_come_back();
        let mut steps = Vec::with_capacity(if records { self.indexes.len() } else { 0 });
        let of_service = (question.input.load.client_held, question.input.load.client_queued);
        let mut of_groups = std::mem::take(&mut question.counts).into_iter();
        let mut result = Ok(Terms::default());
        for link in self.links() {
            let (enforced, priority) = (link.enforced(), question.input.request.priority);
            // A binding with its own `count_by` sees the counts of its group. The others see the
            // client's counts in the whole service.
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
            // A shadow binding runs unless it has already refused this attempt. An enforced binding
            // runs unless an earlier one has refused, or the question is only for shadow bindings
            // (`LongerTtl`).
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

    /// Fails for an acquire if the catalog has an unreadable entry, which may be an enforced
    /// binding. Renewals pass, so that holders keep their locks.
    fn readable(&self) -> Result<(), Refusal> {
        if self.renewal { Ok(()) } else { self.snapshot.catalog.readable() }
    }

    fn links(&self) -> impl Iterator<Item = &Arc<Link>> {
        self.indexes.iter().map(|&index| &self.snapshot.links[index])
    }
}
