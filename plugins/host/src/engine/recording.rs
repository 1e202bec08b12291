//! The most recent requests with their verdicts, in this node's memory.

use crate::refusal::{listed, quoted};
use leasehold_wire::{CountBy, PolicyInput, PolicyOutcome, RefusedRequest, Time};
use parking_lot::Mutex;
use std::fmt;
use std::str::FromStr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

const REDACTED: &str = "[redacted]";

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
                "cannot redact {}: write none, or a list of client, principal, metadata and metadata.KEY",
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
    /// Names a request that a policy refused, or failed on with a message and perhaps a panic.
    pub(super) fn refused(
        &self,
        input: &PolicyInput,
        said: Result<&PolicyOutcome, (&str, Option<&str>)>,
    ) -> RefusedRequest {
        let mut input = input.clone();
        let redacted = self.apply(&mut input);
        let failure = said.err().map(|(message, panic)| match panic.filter(|_| !redacted) {
            Some(panic) => format!("panicked at {panic}"),
            None => message.to_owned(),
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

    /// Returns whether it hid anything.
    fn apply(&self, PolicyInput { request, load }: &mut PolicyInput) -> bool {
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
fn hide_words(outcome: &mut PolicyOutcome) {
    (outcome.reason, outcome.notes) = (None, Vec::new());
}

#[derive(Debug, Clone)]
pub(super) enum Said {
    Answer(PolicyOutcome),
    Failed,
    /// An earlier binding had refused the request.
    NotAsked,
}

/// What one binding said.
#[derive(Debug, Clone)]
pub(super) struct Step {
    pub binding: Arc<str>,
    pub policy: Arc<str>,
    pub enforced: bool,
    /// The priority that the request had at this step.
    pub priority: u8,
    /// The `client_held` and `client_queued` that it was told.
    pub counts: (u32, u32),
    pub count_by: CountBy,
    pub said: Said,
}

#[derive(Debug, Clone)]
pub(super) struct Record {
    pub input: PolicyInput,
    pub needs_ttl_ms: Option<u64>,
    pub steps: Vec<Step>,
    pub redacted: bool,
}

/// A ring with a lock for each slot, so that requests do not wait for each other.
#[derive(Debug, Default)]
pub(super) struct Recording {
    capacity: usize,
    pub redaction: Redaction,
    added: AtomicUsize,
    slots: OnceLock<Vec<Mutex<Option<Record>>>>,
}

impl Recording {
    pub(super) fn new(capacity: usize, redaction: Redaction) -> Self {
        Self { capacity, redaction, ..Self::default() }
    }

    pub(super) fn is_on(&self) -> bool {
        self.capacity > 0
    }

    pub(super) fn add(
        &self,
        mut input: PolicyInput,
        needs_ttl_ms: Option<u64>,
        mut steps: Vec<Step>,
    ) {
        if !self.is_on() {
            return;
        }
        let redacted = self.redaction.apply(&mut input);
        for step in &mut steps {
            if redacted && let Said::Answer(outcome) = &mut step.said {
                hide_words(outcome);
            }
        }
        let number = self.added.fetch_add(1, Ordering::Relaxed);
        *self.slot(number).lock() = Some(Record { input, needs_ttl_ms, steps, redacted });
    }

    /// Copies of the records, newest first. A slot that is overwritten meanwhile gives the new one.
    pub(super) fn records(&self) -> impl Iterator<Item = Record> {
        let numbers = (0..self.added.load(Ordering::Relaxed)).rev().take(self.capacity);
        numbers.filter_map(|number| self.slot(number).lock().clone())
    }

    /// How many records are of a resource that `matches`.
    pub(super) fn count(&self, matches: impl Fn(&str) -> bool) -> usize {
        let is_match = |record: &Record| matches(&record.input.request.resource);
        self.slots
            .get()
            .into_iter()
            .flatten()
            .filter(|slot| slot.lock().as_ref().is_some_and(is_match))
            .count()
    }

    fn slot(&self, number: usize) -> &Mutex<Option<Record>> {
        let slots =
            self.slots.get_or_init(|| (0..self.capacity).map(|_| Mutex::default()).collect());
        &slots[number % self.capacity]
    }
}
