//! Records the most recent requests and their verdicts in this node's memory, for back-tests: runs
//! of a candidate policy on past requests.
//!
//! The records are in a ring buffer. A busy client can overwrite the whole ring in seconds, and
//! would then hide a job that runs once a month. So an evicted record is kept as a *sample*: one
//! for each group of similar requests (see [`Likeness`]). When there are too many samples, the
//! commonest are dropped.
//!
//! This file also has [`Redaction`], which hides the fields of a request that the operator does not
//! want stored or logged.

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
/// The most samples. It is a tenth of the ring's default size.
const SAMPLES_MAX: usize = 1_000;
/// A request can list the locks that its client holds. A record keeps at most this many of them. A
/// full list could be a hundred times as large as the rest of the record.
pub(super) const HOLDING_MAX: usize = 16;
/// For this many requests a second, all figures of the load (how busy the client, the lock and the
/// node are) are gathered even if no policy reads them, so that a back-test can use them. Doing so
/// for more would slow a busy node, for records that are soon evicted.
const WHOLE_LOADS_PER_SECOND: u32 = 1_000;

/// The fields of a request that are replaced with `[redacted]` before it is stored or logged. Its
/// text form is `none`, or a list of `client`, `principal`, `metadata` and `metadata.KEY`.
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
    /// Builds the redacted row for one request in the list that shows operators whom a policy has
    /// refused.
    ///
    /// `said` is the policy's outcome, or for a failure, the sandbox's message and the policy's own
    /// panic message. If a field was redacted, all texts that the policy wrote are left out,
    /// because they may quote that field.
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

    /// A redacted copy of the question, for log lines and error messages.
    pub(super) fn shown(&self, question: &Question) -> Question {
        let mut shown = question.clone();
        self.apply(&mut shown.input);
        shown
    }

    /// Redacts the input in place. Returns whether any field was hidden.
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

/// Removes the reason and the notes from an outcome, because the policy may have quoted a hidden
/// value in them.
pub(super) fn hide_words(outcome: &mut PolicyOutcome) {
    (outcome.reason, outcome.notes) = (None, Vec::new());
}

/// What one binding (a rule that applies a policy to some locks) did with a recorded request.
#[derive(Debug, Clone)]
pub(super) enum StepOutcome {
    /// A plain `allow` without notes. It is the commonest outcome, and this variant needs no
    /// allocation.
    Allow,
    Answer(Box<PolicyOutcome>),
    Failed,
    /// The policy was not run, usually because an earlier binding had refused the request.
    NotAsked,
}

impl From<PolicyOutcome> for StepOutcome {
    fn from(outcome: PolicyOutcome) -> Self {
        if outcome == PolicyOutcome::default() { Self::Allow } else { Self::Answer(outcome.into()) }
    }
}

/// What a record needs to know about a binding. All steps of one revision share one copy.
#[derive(Debug)]
pub(super) struct RecordedBinding {
    pub name: String,
    pub policy: Arc<str>,
    pub enforced: bool,
    pub count_by: CountBy,
}

/// One binding's part in a recorded request. Keep this type small, because each of thousands of
/// records has one step for each binding that matched.
#[derive(Debug, Clone)]
pub(super) struct Step {
    pub binding: Arc<RecordedBinding>,
    /// The priority that the request had at this step.
    pub priority: u8,
    /// The `client_held` and `client_queued` that this binding's policy saw.
    pub counts: (u32, u32),
    pub said: StepOutcome,
}

/// One recorded request, with the input that the policies saw and the verdict of each binding.
#[derive(Debug, Clone)]
pub(super) struct Record {
    /// When the request was evaluated. The time in `input` can be earlier, because a renewal that
    /// raises its TTL is evaluated with the time of its grant.
    at: Time,
    pub input: PolicyInput,
    /// The request's TTL, if a policy's cap could not have shortened it.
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
    /// The group of similar requests that this record belongs to. It depends on the operation and
    /// on the keys of the metadata, so that a request that lacks a key such as `ticket` gets a
    /// sample of its own.
    pub(super) fn likeness(&self) -> Likeness {
        let request = &self.input.request;
        let keys = request.metadata.0.iter().map(|(key, _)| hash(key));
        let detail = keys.fold(request.operation as u64, u64::wrapping_add);
        Likeness::new(&request.principal, &request.client_id, &request.resource, detail)
    }
}

/// The ring buffer and the samples. Each slot of the ring has its own mutex, so that concurrent
/// requests rarely wait for each other.
#[derive(Debug, Default)]
pub(super) struct Recording {
    capacity: usize,
    pub redaction: Redaction,
    /// How many records were ever added. Record number N goes into slot N modulo `capacity`.
    added: AtomicUsize,
    /// Allocated at the first use, so that a node without policies spends no memory on it.
    slots: OnceLock<Vec<Mutex<Option<Record>>>>,
    samples: Mutex<HashMap<Likeness, Record>>,
    whole_loads: Mutex<WholeLoads>,
}

/// Counts the requests of the current second, for [`WHOLE_LOADS_PER_SECOND`].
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

    /// Counts a request, and returns whether it is within [`WHOLE_LOADS_PER_SECOND`].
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

    /// Copies the records and samples whose resource `matches`, newest first. A back-test needs
    /// copies, because the ring may be overwritten while it runs.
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

    /// Calls `each` for the records and samples whose resource `matches`. The samples come last, so
    /// that a record that moves from the ring to the samples meanwhile is not missed.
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
        // Take the minimum, because a new record may just have overwritten the first slot.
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

/// Drops the commoner half of the samples, and among equally common samples the older. Ranking
/// needs a sort, so dropping many at once keeps the cost for each request small.
fn keep_rarer_half(samples: &mut HashMap<Likeness, Record>) {
    let counts = TraitCounts::of(samples.keys().copied());
    let mut all: Vec<_> = samples.iter().map(|(key, record)| (*key, record.at)).collect();
    all.sort_by_cached_key(|(likeness, at)| (counts.commonness(*likeness), Reverse(*at)));
    for (likeness, _) in &all[all.len() / 2..] {
        samples.remove(likeness);
    }
}
