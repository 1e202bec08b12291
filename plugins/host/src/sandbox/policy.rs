//! A compiled policy and its calls, each in a new instance.

use super::compile::Artifact;
use super::errors::{Failure, FailureKind, Rejection, Step};
use super::inspect::NO_IMPORTS;
use super::limits::{Budget, Tier};
use super::meter::{self, Meter};
use super::runtime::Runtime;
use super::values::{self, Prepared, world};
use leasehold_wire::policy::{PolicyAbout, PolicyInput, PolicyOutcome};
use rustix::io::Errno;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::{fmt, io};
use wasmtime::{Store, component::Linker};

/// A policy that is ready to run. Calls run on the caller's thread and share no state.
pub struct Policy {
    pub(super) code: Code,
    about: PolicyAbout,
    artifact_bytes: usize,
}

/// An answer and its cost.
#[derive(Debug, Clone)]
pub struct Evaluation {
    /// The answer, with its texts cleaned and cut.
    pub outcome: PolicyOutcome,
    /// The fuel used. The same input always uses the same.
    pub fuel: u64,
    /// The size that its memory reached.
    pub memory_bytes: usize,
}

impl Policy {
    pub(super) fn new(runtime: Arc<Runtime>, artifact: &Artifact) -> Result<Self, Rejection> {
        let linked = catch_unwind(AssertUnwindSafe(|| link(&runtime, artifact)))
            .unwrap_or_else(|_| Err(unlinkable("the linker failed on it".to_owned())))?;
        let code = Code { runtime, linked };
        let described =
            code.call(code.runtime.limits.setup, |guest, store| guest.call_describe(store));
        let about = described.map_err(|failure| match failure.kind {
            FailureKind::Busy => Rejection::transient(Step::Describe, failure.message),
            _ => Rejection::new(
                Step::Describe,
                format!("the start function or `describe` {failure}"),
            ),
        })?;
        let about =
            values::about(about).map_err(|problem| Rejection::new(Step::Describe, problem))?;
        Ok(Self { code, about, artifact_bytes: artifact.bytes() })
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

    /// What the policy finds wrong with these settings, as keys and messages.
    pub fn check(&self, settings: &Prepared) -> Result<Vec<(String, String)>, Failure> {
        self.code.call(self.code.runtime.limits.setup, |guest, store| {
            guest.call_check(store, &settings.0).map(values::problems)
        })
    }

    /// Judges one request.
    pub fn evaluate(
        &self,
        input: &PolicyInput,
        settings: &Prepared,
    ) -> Result<Evaluation, Failure> {
        let budget = self.code.runtime.limits.evaluate;
        let (request, load) = (values::request(&input.request), values::load(&input.load));
        self.code.call(budget, |guest, store| {
            let outcome =
                values::outcome(guest.call_evaluate(&mut *store, &request, &load, &settings.0)?);
            let fuel = budget.fuel.saturating_sub(store.get_fuel()?);
            Ok(Evaluation { outcome, fuel, memory_bytes: store.data().memory_bytes })
        })
    }
}

impl fmt::Debug for Policy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Policy").field("name", &self.about.name).finish_non_exhaustive()
    }
}

fn link(runtime: &Runtime, artifact: &Artifact) -> Result<world::PolicyPre<Meter>, Rejection> {
    let component = artifact.load(&runtime.engine).map_err(|error| unloadable(&error))?;
    // Work that is done once must not count against a call.
    component.initialize_copy_on_write_image().map_err(|error| unloadable(&error))?;
    let closed = Linker::new(&runtime.engine).instantiate_pre(&component);
    let closed = closed.map_err(|error| unlinkable(format!("{NO_IMPORTS}: {error}")))?;
    world::PolicyPre::new(closed).map_err(|error| {
        unlinkable(format!("its exports are not those of leasehold:policy@0.1.0: {error:#}"))
    })
}

fn unlinkable(message: String) -> Rejection {
    Rejection::new(Step::Link, message)
}

/// What the kernel refuses is no fault of the upload.
fn unloadable(error: &wasmtime::Error) -> Rejection {
    let refused = error.downcast_ref::<Errno>().map(|errno| errno.kind());
    let advice = match refused.or_else(|| error.downcast_ref().map(io::Error::kind)) {
        None => return unlinkable(format!("{error:#}")),
        Some(io::ErrorKind::PermissionDenied) => {
            "; this process may not run code that it made: start it without systemd's \
             MemoryDenyWriteExecute=yes or a like rule"
        }
        Some(_) => "",
    };
    Rejection::transient(Step::Link, format!("{error:#}{advice}"))
}

pub(super) struct Code {
    runtime: Arc<Runtime>,
    linked: world::PolicyPre<Meter>,
}

impl Code {
    pub(super) fn call<T>(
        &self,
        budget: Budget,
        export: impl FnOnce(world::Policy, &mut Store<Meter>) -> wasmtime::Result<T>,
    ) -> Result<T, Failure> {
        let _awake = self.runtime.ticker.wake();
        let run = AssertUnwindSafe(|| {
            let explain = |error: &_| meter::explain(error, &self.runtime.limits, budget);
            let mut store = meter::store(&self.runtime, budget).map_err(|error| explain(&error))?;
            let answer =
                self.linked.instantiate(&mut store).and_then(|guest| export(guest, &mut store));
            answer.map_err(|error| Failure {
                panic: meter::panic_text(&error, &store),
                ..explain(&error)
            })
        });
        catch_unwind(run)
            .map_err(|_| FailureKind::Trap.with("made the Wasm runtime panic".to_owned()))?
    }
}
