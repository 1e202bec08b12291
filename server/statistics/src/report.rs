//! What nodes ask each other, and what they report.

use super::figures::{Domains, Measure, Service, Tally};
use super::recent::Example;
use leasehold_wire::api::ChangeKind;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The first byte of a question or a report; postcard follows. Raise it when their fields or
/// variants change. A member with another format counts as missing.
const FORMAT: u8 = 2;
/// Follows a question whose sender can merge waits of days. Release 0.3.0 ignores it, and ends its
/// own questions with a boolean, which is 0 or 1.
const LONG_WAITS: u8 = 2;

/// The step of each ring.
pub(crate) const STEPS_MS: [u64; 4] = [1_000, 5_000, 15_000, 60_000];
/// Sixty whole steps and the running one.
pub(crate) const STEPS_MAX: usize = 61;

#[derive(PartialEq, Serialize, Deserialize)]
pub(crate) struct Question {
    pub(crate) step_ms: u64,
    pub(crate) steps: usize,
    pub(crate) domain: Option<String>,
    /// Asks for durations instead of refusals. Both would not fit into one report.
    pub(crate) timings: bool,
}

impl Question {
    /// Asks the finest ring that covers the window.
    pub(crate) fn new(window_ms: u64, domain: Option<&str>, timings: bool) -> Self {
        let steps = |step_ms| window_ms.div_ceil(step_ms) as usize + 1;
        let [finer @ .., coarsest] = STEPS_MS;
        let step_ms = finer.into_iter().find(|ms| steps(*ms) <= STEPS_MAX).unwrap_or(coarsest);
        Self { step_ms, steps: steps(step_ms), domain: domain.map(str::to_owned), timings }
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        let mut bytes = encode(self);
        bytes.push(LONG_WAITS);
        bytes
    }
}

/// The figures of one step, for the domain in question or for all.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Step {
    pub(crate) tally: Tally,
    pub(crate) service: Service,
}

impl Step {
    pub(crate) fn merge(&mut self, other: &Self) {
        self.tally.merge(&other.tally);
        self.service.merge(&other.service);
    }
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Report {
    /// The recorder's clock. It gives the ages of steps and examples.
    pub(crate) now_ms: u64,
    /// Newest first.
    pub(crate) steps: Vec<Step>,
    pub(crate) domains: Domains,
    pub(crate) recent: Vec<Example>,
    /// With times on the recorder's clock.
    pub(crate) changes: Vec<(u64, ChangeKind, String)>,
}

impl Report {
    pub(crate) fn of<'a>(
        question: &Question,
        now_ms: u64,
        ring: impl Iterator<Item = &'a (Domains, Service)>,
    ) -> Self {
        let merge = if question.timings { Tally::merge_timings } else { Tally::merge_counts };
        let mut report = Self { now_ms, ..Self::default() };
        for (domains, service) in ring.take(question.steps) {
            let mut step = Step::default();
            for (domain, tally) in &domains.tallies {
                if question.domain.as_ref().is_none_or(|only| only == domain) {
                    merge(&mut step.tally, tally);
                }
            }
            if question.timings {
                step.service.merge(service);
            }
            step.service.led_ms.clone_from(&service.led_ms);
            report.steps.push(step);
            report.domains.merge(domains, merge);
        }
        report.domains.cap();
        report
    }

    /// Encodes it for the sender of `question`. Release 0.3.0 would drop the waits that are beyond
    /// its range, so it gets them in its last bucket.
    pub(crate) fn into_answer(mut self, question: &[u8]) -> Vec<u8> {
        if !question.ends_with(&[LONG_WAITS]) {
            let of_steps = self.steps.iter_mut().map(|step| &mut step.tally);
            for tally in of_steps.chain(self.domains.tallies.values_mut()) {
                tally.timings[Measure::Wait as usize].cap();
            }
        }
        encode(&self)
    }

    /// The age of the oldest step.
    pub(crate) fn span_ms(&self, step_ms: u64) -> u64 {
        self.now_ms % step_ms + self.steps.len().saturating_sub(1) as u64 * step_ms
    }
}

pub(crate) fn encode(message: &impl Serialize) -> Vec<u8> {
    postcard::to_extend(message, vec![FORMAT]).unwrap_or_default()
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    postcard::from_bytes(bytes.strip_prefix(&[FORMAT])?).ok()
}
