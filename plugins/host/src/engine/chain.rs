//! Judges one request by the bindings that match it.
//!
//! Bindings run by role, order and name. After a refusal only shadow bindings still run. Every
//! policy sees the TTL and wait that were asked for, and the priority that enforced bindings before
//! it have set.

use super::link::{Link, Ruling};
use super::recording::{Said, Step};
use super::snapshot::Snapshot;
use crate::refusal::Refusal;
use leasehold_wire::{PolicyInput, PolicyOperation, PolicyOutcome, Tier};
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
    /// The priority in the queue.
    pub priority: Option<u8>,
    /// One for each enforced binding, in order.
    pub verdicts: Vec<Ruling>,
}

impl Terms {
    fn tighten(&mut self, outcome: &PolicyOutcome, asked_wait_ms: u64, by: &Ruling) {
        if outcome.ttl_ms.is_some_and(|ms| self.ttl_cap_ms.is_none_or(|cap| ms < cap)) {
            (self.ttl_cap_ms, self.ttl_by) = (outcome.ttl_ms, Some(by.clone()));
        }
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

    /// Whether the answer can depend on the chain.
    #[must_use]
    pub fn enforces(&self) -> bool {
        self.links().any(Link::enforced) || self.readable().is_err()
    }

    /// Whether [`Self::judge`] calls a large policy, and so needs a thread of its own.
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
    pub fn judge(&self, input: PolicyInput, now: Instant) -> Result<Terms, Refusal> {
        self.run(input, Tier::Large, now)
    }

    /// As [`Self::judge`], when no thread is free: large policies give no answer, the others run.
    pub fn busy(&self, input: PolicyInput, now: Instant) -> Result<Terms, Refusal> {
        self.run(input, Tier::Standard, now)
    }

    fn run(&self, mut input: PolicyInput, up_to: Tier, now: Instant) -> Result<Terms, Refusal> {
        self.readable()?;
        let recording = &self.snapshot.recording;
        let mut steps = Vec::with_capacity(if recording.is_on() { self.indexes.len() } else { 0 });
        let mut result = Ok(Terms::default());
        for link in self.links() {
            let (enforced, priority) = (link.enforced(), input.request.priority);
            let said = match &mut result {
                _ if !enforced => link.ask(&input, up_to, now).map_or(Said::Failed, Said::Answer),
                Err(_) => Said::NotAsked,
                Ok(admitted) => {
                    let answer = link.ask(&input, up_to, now);
                    let passed = match &answer {
                        Ok(outcome) => link.answered(outcome).inspect(|ruling| {
                            admitted.tighten(outcome, input.request.wait_ms, ruling);
                        }),
                        Err(no) => link.unanswered(no, self.renewal),
                    };
                    input.request.priority = admitted.priority.unwrap_or(priority);
                    match passed {
                        Ok(ruling) => admitted.verdicts.push(ruling.clone()),
                        Err(refusal) => result = Err(refusal),
                    }
                    answer.map_or(Said::Failed, Said::Answer)
                }
            };
            if recording.is_on() {
                let (binding, policy) = (Arc::clone(&link.name), Arc::clone(&link.policy));
                steps.push(Step { binding, policy, enforced, priority, said });
            }
        }
        recording.add(input, steps);
        result
    }

    fn readable(&self) -> Result<(), Refusal> {
        if self.renewal { Ok(()) } else { self.snapshot.catalog.readable() }
    }

    fn links(&self) -> impl Iterator<Item = &Link> {
        self.indexes.iter().map(|&index| &*self.snapshot.links[index])
    }
}
