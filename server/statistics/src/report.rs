//! The short steps of the last minutes, which each node has only in its memory.

use super::figures::{Domains, Service, Tally};
use super::journal::row::{decode_with_holds, encode, encode_with_holds};
use super::places::Configured;
use super::verdicts::VerdictSeries;
use leasehold_node::REPORT_BYTES_MAX;
use serde::{Deserialize, Serialize};

/// The step of each ring.
pub(crate) const STEPS_MS: [u64; 3] = [1_000, 5_000, 15_000];
/// Sixty whole steps and the running one.
pub(crate) const STEPS_MAX: usize = 61;

/// The figures that a reader wants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Selection {
    pub(crate) domain: Option<String>,
    /// Asks for durations instead of refusals. Both would not fit into one report.
    pub(crate) timings: bool,
    /// Asks for the verdicts of bindings, which have a message of their own.
    #[serde(skip)]
    pub(crate) verdicts: bool,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Question {
    pub(crate) step_ms: u64,
    pub(crate) steps: usize,
    pub(crate) selection: Selection,
}

/// The figures of one step, for the domain in question or for all.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Step {
    pub(crate) tally: Tally,
    pub(crate) service: Service,
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Report {
    /// A time in the newest step.
    pub(crate) now_ms: u64,
    /// Newest first.
    pub(crate) steps: Vec<Step>,
    pub(crate) domains: Domains,
    #[serde(skip)]
    pub(crate) verdicts: VerdictSeries,
}

/// The step of the finest ring that covers a window, if one does.
pub(crate) fn short_step_ms(window_ms: u64) -> Option<u64> {
    STEPS_MS.into_iter().find(|step_ms| window_ms.div_ceil(*step_ms) < STEPS_MAX as u64)
}

impl Selection {
    /// Adds the figures of a time to its step, and to the sums by domain.
    pub(crate) fn add(
        &self,
        (domains, service): &(Domains, Service),
        step: &mut Step,
        by_domain: &mut Domains,
    ) {
        let merge = if self.timings { Tally::merge_timings } else { Tally::merge_counts };
        for (domain, tally) in &domains.tallies {
            if self.domain.as_ref().is_none_or(|only| only == domain) {
                merge(&mut step.tally, tally);
            }
        }
        if self.timings {
            step.service.merge(service);
        }
        by_domain.merge(domains, merge);
    }
}

impl Question {
    pub(crate) fn new(window_ms: u64, selection: Selection) -> Option<Self> {
        let step_ms = short_step_ms(window_ms)?;
        Some(Self { step_ms, steps: window_ms.div_ceil(step_ms) as usize + 1, selection })
    }
}

impl Step {
    pub(crate) fn merge(&mut self, other: &Self) {
        self.tally.merge(&other.tally);
        self.service.merge(&other.service);
    }
}

impl Report {
    pub(crate) fn of<'a>(
        question: &Question,
        now_ms: u64,
        ring: impl Iterator<Item = &'a (Domains, Service)>,
        configured: &Configured,
    ) -> Self {
        let mut report = Self { now_ms, ..Self::default() };
        for figures in ring.take(question.steps) {
            let mut step = Step::default();
            question.selection.add(figures, &mut step, &mut report.domains);
            report.steps.push(step);
        }
        report.domains.cap(configured);
        report
    }

    /// Leaves out the holds if every histogram is so wide that they do not fit.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let steps = self.steps.iter().map(|step| &step.tally);
        let whole = encode_with_holds(self, steps.chain(self.domains.tallies.values()));
        if whole.len() <= REPORT_BYTES_MAX { whole } else { encode(self) }
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let decoded = decode_with_holds(bytes, |report: &mut Self| {
            let steps = report.steps.iter_mut().map(|step| &mut step.tally);
            steps.chain(report.domains.tallies.values_mut()).collect()
        });
        decoded.ok()
    }
}
