//! A compiled policy, with a method for each function that it exports.
//!
//! Every policy exports `describe`, `check` (which validates a binding's settings) and `evaluate`.
//! A policy of interface version 0.2.0 also exports `prepare`, which turns the settings into data
//! for later evaluations, and names the *facts* (optional inputs, such as the lock's previous
//! grant) that the policy needs. `prepare` is called at the first use, and its result is cached in
//! the binding's [`Prepared`] settings.

use super::code::Code;
use super::compile::Artifact;
use super::errors::{Failure, FailureKind, Rejection, Step};
use super::last_words;
use super::limits::Tier;
use super::meter::{self, Meter};
use super::runtime::Runtime;
use super::values::{self, DATA_BYTES, Input, Needs, Prepared, facts_wit, wit};
use leasehold_wire::api::{PolicyAbout, PolicyFacts, PolicyInput, PolicyOutcome};
use std::fmt;
use std::sync::Arc;
use wasmtime::Store;

/// A policy that is ready to run. Calls run on the caller's thread and share no state.
pub struct Policy {
    pub(super) code: Code,
    about: PolicyAbout,
    artifact_bytes: usize,
    is_from_cache: bool,
}

/// The result of evaluating one request, and what that cost.
#[derive(Debug, Clone)]
pub struct Evaluation {
    /// The policy's answer, with its texts cut to length and free of control characters.
    pub outcome: PolicyOutcome,
    /// The fuel used, about one unit for each instruction. The same input always uses the same
    /// amount.
    pub fuel: u64,
    /// The size that the policy's memory reached.
    pub memory_bytes: usize,
}

impl Evaluation {
    /// Builds the result of the call that has just ended in `store`. Fails if the outcome reports
    /// an exception.
    pub(super) fn of(outcome: wit::Outcome, store: &Store<Meter>) -> wasmtime::Result<Self> {
        Ok(Self {
            outcome: values::outcome(last_words::unless_exception(outcome)?),
            fuel: meter::fuel_used(store)?,
            memory_bytes: store.data().memory_bytes,
        })
    }
}

impl Policy {
    pub(super) fn new(runtime: Arc<Runtime>, artifact: &Artifact) -> Result<Self, Rejection> {
        let mut code = Code::link(runtime, artifact)?;
        let described = code.link_directly().and_then(|()| {
            code.call(code.runtime.limits.setup, |guest, store| guest.call_describe(store))
        });
        let about = described.map_err(|failure| match failure.kind {
            FailureKind::Busy => Rejection::transient(Step::Describe, failure.message),
            _ => Rejection::new(
                Step::Describe,
                format!("the policy's start function or `describe` function failed: {failure}"),
            ),
        })?;
        let about =
            values::about(about).map_err(|problem| Rejection::new(Step::Describe, problem))?;
        Ok(Self {
            code,
            about,
            artifact_bytes: artifact.code().len(),
            is_from_cache: artifact.is_from_cache(),
        })
    }

    /// What `describe` answered.
    #[must_use]
    pub fn about(&self) -> &PolicyAbout {
        &self.about
    }

    /// The tier whose limits apply.
    #[must_use]
    pub fn tier(&self) -> Tier {
        self.code.runtime.limits.tier
    }

    /// The size of the compiled code.
    #[must_use]
    pub fn artifact_bytes(&self) -> usize {
        self.artifact_bytes
    }

    /// Whether the compiled code came from the cache on disk.
    #[must_use]
    pub fn is_from_cache(&self) -> bool {
        self.is_from_cache
    }

    /// What the policy finds wrong with these settings, as keys and messages.
    pub fn check(&self, settings: &Prepared) -> Result<Vec<(String, String)>, Failure> {
        self.code.call(self.code.runtime.limits.setup, |guest, store| {
            guest.call_check(store, &settings.given).map(values::problems)
        })
    }

    /// The facts that the policy reads with these settings. Calls `prepare` if it has not run yet.
    pub fn needs(&self, settings: &Prepared) -> Result<Needs, Failure> {
        let Some(prepared) = self.prepare(settings)? else { return Ok(Needs::default()) };
        let facts_wit::Needs { holding, previous, held } = prepared.needs;
        Ok(Needs { holding, previous, held })
    }

    /// Whether the policy may read the lock's previous grant. This never calls the policy, so for a
    /// policy of version 0.2.0 it is true until `prepare` has run.
    #[must_use]
    pub fn may_need_previous(&self, settings: &Prepared) -> bool {
        match settings.answer.get() {
            Some(answer) => answer.as_ref().is_ok_and(|prepared| prepared.needs.previous),
            None => self.code.additions.is_some(),
        }
    }

    /// Evaluates one request.
    pub fn evaluate(
        &self,
        asked: &PolicyInput,
        facts: &PolicyFacts,
        settings: &Prepared,
    ) -> Result<Evaluation, Failure> {
        let prepared = self.prepare(settings)?;
        let facts = prepared.map(|prepared| values::facts(facts, prepared.needs));
        let input = Input {
            asked,
            facts: facts.as_ref(),
            settings: prepared.map_or(&settings.given, |prepared| &prepared.settings),
            data: prepared.map_or(&[], |prepared| &prepared.data),
        };
        self.code.evaluate(input)
    }

    /// Calls `prepare` unless its answer is known. `None` for a policy of version 0.1.0.
    fn prepare<'a>(
        &self,
        settings: &'a Prepared,
    ) -> Result<Option<&'a facts_wit::Prepared>, Failure> {
        let Some(additions) = &self.code.additions else { return Ok(None) };
        if let Some(known) = settings.answer.get() {
            return known.as_ref().map(Some).map_err(Failure::clone);
        }
        let answer = self.code.run(self.code.runtime.limits.setup, |store| {
            let guest = additions.instantiate(&mut *store)?;
            let prepared = guest.call_prepare(store, &settings.given)?;
            if prepared.data.len() > DATA_BYTES {
                return Err(meter::too_large(DATA_BYTES).into());
            }
            Ok(prepared)
        });
        match answer {
            // A busy or slow machine can cause these failures, so do not cache them.
            Err(failure) if matches!(failure.kind, FailureKind::Busy | FailureKind::Cpu) => {
                Err(failure)
            }
            lasting => {
                settings.answer.get_or_init(|| lasting).as_ref().map(Some).map_err(Failure::clone)
            }
        }
    }
}

impl fmt::Debug for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Policy").field("name", &self.about.name).finish_non_exhaustive()
    }
}
