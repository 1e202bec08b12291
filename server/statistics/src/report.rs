//! The figures (counts and latencies) of the last minutes, in steps of seconds.
//!
//! The journal, the week of statistics that every node stores, has no step shorter than a minute.
//! Each node keeps shorter steps only in its memory, in one ring buffer for each step length. To
//! chart a short period, a node sends a [`Question`] to all members, and adds up their [`Report`]s.
//!
//! These types are sent with postcard, so do not reorder their fields.

use super::figures::{Domains, Holds, Service, Tally};
use super::journal::row::encode;
use super::places::Configured;
use super::verdicts::VerdictSeries;
use leasehold_node::REPORT_BYTES_MAX;
use serde::{Deserialize, Serialize};

/// The step length of each ring buffer.
pub(crate) const STEPS_MS: [u64; 3] = [1_000, 5_000, 15_000];
/// The steps in each ring buffer: sixty whole ones, and the one that has not ended yet.
pub(crate) const STEPS_MAX: usize = 61;

/// The figures that a reader wants.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Selection {
    /// Restricts the steps to this domain. The totals by domain still cover all domains.
    pub(crate) domain: Option<String>,
    /// Whether the reader wants the latencies or the counts of refusals. Both together would not
    /// fit into one message.
    pub(crate) timings: bool,
    /// Whether the reader wants the verdicts of policies (allow, deny and so on). It then gets no others.
    pub(crate) verdicts: bool,
}

/// Asks a member for its newest `steps` steps of the length `step_ms`.
#[derive(Serialize, Deserialize)]
pub(crate) struct Question {
    pub(crate) step_ms: u64,
    pub(crate) steps: usize,
    pub(crate) selection: Selection,
}

/// The figures of one step, for the domain in question or for all.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Step {
    /// The counts and latencies of requests.
    pub(crate) tally: Tally,
    /// The figures that belong to no domain, such as the durations of disk syncs.
    pub(crate) service: Service,
}

/// One member's response to a [`Question`].
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Report {
    /// A time in the newest step.
    pub(crate) now_ms: u64,
    /// Newest first.
    pub(crate) steps: Vec<Step>,
    /// The totals of all steps, by domain.
    pub(crate) domains: Domains,
    /// Empty unless the reader wants them.
    pub(crate) verdicts: VerdictSeries,
}

/// The step length of the finest ring buffer that covers `window_ms`, if any does.
pub(crate) fn short_step_ms(window_ms: u64) -> Option<u64> {
    STEPS_MS.into_iter().find(|step_ms| window_ms.div_ceil(*step_ms) < STEPS_MAX as u64)
}

impl Selection {
    /// Adds the selected figures of some time to the `step` that contains it, and to the totals
    /// `by_domain`.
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
    /// The question for the last `window_ms`, or `None` if no ring buffer reaches back that far.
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

    /// Encodes the report. If the histograms are so wide that it would not fit into a message, the
    /// hold times and holder counts are left out.
    pub(crate) fn into_bytes(mut self) -> Vec<u8> {
        if postcard::serialized_size(&self).is_ok_and(|bytes| bytes >= REPORT_BYTES_MAX) {
            let steps = self.steps.iter_mut().map(|step| &mut step.tally);
            steps
                .chain(self.domains.tallies.values_mut())
                .for_each(|it| it.holds = Holds::default());
        }
        encode(&self)
    }
}
