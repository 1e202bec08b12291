//! The most recent requests with their verdicts, in this node's memory.
//!
//! A busy client turns the ring over in seconds. So of the requests that leave it, the last of each
//! likeness stays as a sample.

use super::likeness::{Likeness, TraitCounts, hash};
use super::load_parts::LoadParts;
use super::question::Question;
use crate::refusal::{listed, quoted};
use leasehold_wire::api::{CountBy, PolicyFacts, PolicyInput, PolicyOutcome, RefusedRequest, Time};
use parking_lot::Mutex;
use std::cmp::Reverse;
use std::collections::HashMap;
use std::fmt;
use std::ops::Range;
use std::str::FromStr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

pub(super) const REDACTED: &str = "[redacted]";
/// The samples add a tenth to a ring of the default size.
const SAMPLES_MAX: usize = 1_000;
/// How many names of `holding` a record keeps. All of them could take a hundred times its size.
pub(super) const HOLDING_MAX: usize = 16;
/// So many requests of each second get their whole load, even if no binding reads it. More would
/// cost a busy node time for records that soon leave the ring.
const WHOLE_LOADS_PER_SECOND: u32 = 1_000;

/// What is not recorded: `none`, or a list of `client`, `principal`, `metadata`, `metadata.KEY`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Redaction(Vec<String>);

impl FromStr for Redaction {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.trim() == "none" {
            return Ok(Self::default());
        }
        let words = text.split(',').map(str::trim).map(|word| match word.split_once('.') {
            None if ["client", "principal", "metadata"].contains(&word) => Ok(word.to_owned()),
            Some(("metadata", key)) if !key.is_empty() => Ok(word.to_owned()),
            _ => Err(format!(
                "cannot redact {}, which is not a field of recorded requests: give `none`, or a \
                 comma-separated list of client, principal, metadata and metadata.KEY",
                quoted(word)
            )),
        });
        words.collect::<Result<_, _>>().map(Self)
    }
}

impl fmt::Display for Redaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() { f.write_str("none") } else { f.write_str(&listed(&self.0)) }
    }
}

impl Redaction {
    /// Names a request that a policy refused, or failed on with a message and perhaps its own cause.
    pub(super) fn refused(
        &self,
        input: &PolicyInput,
        said: Result<&PolicyOutcome, (&str, Option<&str>)>,
    ) -> RefusedRequest {
        let mut input = input.clone();
        let redacted = self.apply(&mut input);
        let failure = said.err().map(|(message, cause)| match cause {
            Some(cause) if !redacted => cause.to_owned(),
            _ => message.to_owned(),
        });
        let mut outcome = said.ok().cloned();
        outcome.iter_mut().filter(|_| redacted).for_each(hide_words);
        let request = input.request;
        RefusedRequest {
            at: Time(request.received_ms),
            count: 1,
            resource: request.resource,
            client_id: request.client_id,
            principal: request.principal,
            outcome,
            failure,
        }
    }

    /// A request as the log and the refusal list may show it.
    pub(super) fn shown(&self, question: &Question) -> Question {
        let mut shown = question.clone();
        self.apply(&mut shown.input);
        shown
    }

    /// Returns whether it hid anything.
    pub(super) fn apply(&self, PolicyInput { request, load }: &mut PolicyInput) -> bool {
        let mut hidden = false;
        let mut hide = |text: &mut String| {
            if !text.is_empty() {
                REDACTED.clone_into(text);
                hidden = true;
            }
        };
        for word in &self.0 {
            match word.as_str() {
                "principal" => hide(&mut request.principal),
                "client" => {
                    hide(&mut request.client_id);
                    load.resource_holders.iter_mut().for_each(|holder| hide(&mut holder.client_id));
                }
                _ => {
                    for (key, value) in &mut request.metadata.0 {
                        if word.strip_prefix("metadata.").is_none_or(|only| only == key) {
                            hide(value.to_mut());
                        }
                    }
                }
            }
        }
        hidden
    }
}

/// A policy may quote what was hidden.
pub(super) fn hide_words(outcome: &mut PolicyOutcome) {
    (outcome.reason, outcome.notes) = (None, Vec::new());
}

#[derive(Debug, Clone)]
pub(super) enum StepOutcome {
    /// The default outcome, which most bindings give to most requests.
    Allow,
    Answer(Box<PolicyOutcome>),
    Failed,
    /// An earlier binding had refused the request.
    NotAsked,
}

impl From<PolicyOutcome> for StepOutcome {
    fn from(outcome: PolicyOutcome) -> Self {
        if outcome == PolicyOutcome::default() { Self::Allow } else { Self::Answer(outcome.into()) }
    }
}

/// What all steps of one revision of a binding have in common.
#[derive(Debug)]
pub(super) struct RecordedBinding {
    pub name: String,
    pub policy: Arc<str>,
    pub enforced: bool,
    pub count_by: CountBy,
}

/// What one binding said. Keep it small: each of the records has up to 16 steps.
#[derive(Debug, Clone)]
pub(super) struct Step {
    pub binding: Arc<RecordedBinding>,
    /// The priority that the request had at this step.
    pub priority: u8,
    /// The `client_held` and `client_queued` that it was told.
    pub counts: (u32, u32),
    pub said: StepOutcome,
}

#[derive(Debug, Clone)]
pub(super) struct Record {
    /// When it was evaluated. The time in its input can be from before the recording began.
    at: Time,
    pub input: PolicyInput,
    pub needs_ttl_ms: Option<u64>,
    pub steps: Vec<Step>,
    pub redacted: bool,
    pub facts: PolicyFacts,
    /// Whether `facts.previous` was looked up.
    pub knows_previous: bool,
    /// Whether `facts.holding` has all names.
    pub knows_holding: bool,
    /// The parts of the load that are known.
    pub gathered: LoadParts,
}

impl Record {
    /// The keys of the metadata count, so that a request without a ticket is unlike those with one.
    pub(super) fn likeness(&self) -> Likeness {
        let request = &self.input.request;
        let keys = request.metadata.0.iter().map(|(key, _)| hash(key));
        let detail = keys.fold(request.operation as u64, u64::wrapping_add);
        Likeness::new(&request.principal, &request.client_id, &request.resource, detail)
    }
}

/// A ring with a lock for each slot, so that requests do not wait for each other.
#[derive(Debug, Default)]
pub(super) struct Recording {
    capacity: usize,
    pub redaction: Redaction,
    added: AtomicUsize,
    slots: OnceLock<Vec<Mutex<Option<Record>>>>,
    samples: Mutex<HashMap<Likeness, Record>>,
    whole_loads: Mutex<WholeLoads>,
}

/// How many requests have got their whole load in one second of the wall clock.
#[derive(Debug, Default)]
struct WholeLoads {
    second: u64,
    count: u32,
}

impl Recording {
    pub(super) fn new(capacity: usize, redaction: Redaction) -> Self {
        Self { capacity, redaction, ..Self::default() }
    }

    pub(super) fn is_on(&self) -> bool {
        self.capacity > 0
    }

    /// Whether the whole load of one more request is worth gathering.
    pub(super) fn takes_load(&self, now_ms: u64) -> bool {
        let second = now_ms / 1_000;
        let mut taken = self.whole_loads.lock();
        if taken.second != second {
            *taken = WholeLoads { second, count: 0 };
        }
        taken.count = taken.count.saturating_add(1);
        taken.count <= WHOLE_LOADS_PER_SECOND
    }

    pub(super) fn add(&self, question: Question, mut steps: Vec<Step>) {
        if !self.is_on() {
            return;
        }
        let at = Time(question.input.request.received_ms + question.backdated_ms);
        let Question { mut input, mut facts, needs_ttl_ms, knows_previous, gathered, .. } =
            question;
        let knows_holding = facts.holding.len() <= HOLDING_MAX;
        if !knows_holding {
            facts.holding = facts.holding[..HOLDING_MAX].to_vec();
        }
        let redacted = self.redaction.apply(&mut input);
        for step in &mut steps {
            if redacted && let StepOutcome::Answer(outcome) = &mut step.said {
                hide_words(outcome);
            }
        }
        let record = Record {
            at,
            input,
            needs_ttl_ms,
            steps,
            redacted,
            facts,
            knows_previous,
            knows_holding,
            gathered,
        };
        let number = self.added.fetch_add(1, Ordering::Relaxed);
        let evicted = self.slot(number).lock().replace(record);
        if let Some(evicted) = evicted {
            self.keep_sample(evicted);
        }
    }

    fn keep_sample(&self, record: Record) {
        let likeness = record.likeness();
        let mut samples = self.samples.lock();
        let replaced = samples.insert(likeness, record);
        if samples.len() > self.capacity.min(SAMPLES_MAX) {
            keep_rarer_half(&mut samples);
        }
        // Other requests need not wait while the memory is freed.
        drop(samples);
        drop(replaced);
    }

    /// Copies of the records of resources that `matches`, newest first. They are copied at once,
    /// since the ring may turn over while a back-test runs.
    pub(super) fn records(&self, matches: impl Fn(&str) -> bool) -> Vec<Record> {
        let mut records = Vec::new();
        self.visit(matches, |record| records.push(record.clone()));
        records.reverse();
        records.sort_by_key(|record| Reverse(record.at));
        records
    }

    /// How many records are of a resource that `matches`.
    pub(super) fn count(&self, matches: impl Fn(&str) -> bool) -> usize {
        let mut count = 0;
        self.visit(matches, |_| count += 1);
        count
    }

    /// The samples come last, so that a record that leaves the ring meanwhile is not missed.
    fn visit(&self, matches: impl Fn(&str) -> bool, mut each: impl FnMut(&Record)) {
        let is_match = |record: &&Record| matches(&record.input.request.resource);
        for number in self.numbers() {
            self.slot(number).lock().iter().filter(is_match).for_each(&mut each);
        }
        self.samples.lock().values().filter(is_match).for_each(each);
    }

    pub(super) fn has_evicted(&self) -> bool {
        self.numbers().start > 0
    }

    /// When the oldest request in the ring came.
    pub(super) fn oldest(&self) -> Option<Time> {
        // The first slot may just have been overwritten.
        self.numbers().filter_map(|number| self.received(number)).min()
    }

    pub(super) fn newest(&self) -> Option<Time> {
        self.numbers().rev().find_map(|number| self.received(number))
    }

    fn received(&self, number: usize) -> Option<Time> {
        self.slot(number).lock().as_ref().map(|record| record.at)
    }

    /// The numbers of the records in the ring.
    fn numbers(&self) -> Range<usize> {
        let added = self.added.load(Ordering::Relaxed);
        added.saturating_sub(self.capacity)..added
    }

    fn slot(&self, number: usize) -> &Mutex<Option<Record>> {
        let slots =
            self.slots.get_or_init(|| (0..self.capacity).map(|_| Mutex::default()).collect());
        &slots[number % self.capacity]
    }
}

/// Dropping many at once keeps the cost for each request small.
fn keep_rarer_half(samples: &mut HashMap<Likeness, Record>) {
    let counts = TraitCounts::of(samples.keys().copied());
    let mut all: Vec<_> = samples.iter().map(|(key, record)| (*key, record.at)).collect();
    all.sort_by_cached_key(|(likeness, at)| (counts.commonness(*likeness), Reverse(*at)));
    for (likeness, _) in &all[all.len() / 2..] {
        samples.remove(likeness);
    }
}
