//! Enforces the limits of one call of a policy, and translates wasmtime's errors into failures.
//!
//! *Fuel* is wasmtime's count of executed instructions. It is the limit that authors rely on,
//! because it is the same on every machine. CPU time and elapsed time are a backstop for work that
//! uses no fuel, such as page faults. They are checked at each *tick*: every few milliseconds, a
//! background thread advances wasmtime's epoch, which makes a running policy call [`Meter::tick`].
//!
//! A wasmtime *store* owns the instances of a call. Each store has a [`Meter`] as its data.

use super::errors::FailureKind::{self, BadValue, Busy, Cpu, Memory, Stack};
use super::errors::{Failure, LastWords, Problem};
use super::last_words;
use super::limits::{Budget, Limits};
use super::runtime::Runtime;
use rustix::time::{ClockId, clock_gettime};
use std::time::{Duration, Instant};
use wasmtime::{
    Error, PoolConcurrencyLimitError, ResourceLimiter, Result, Store, Trap, UpdateDeadline,
    WasmCoreDump,
};

/// The limits of a call, and what it has used so far.
pub(super) struct Meter {
    pub(super) memory_bytes: usize,
    memory_limit: usize,
    table_limit: usize,
    budget: Budget,
    /// The time and the thread's CPU time at the first tick. Most calls end before it, and so make
    /// no system call.
    first_tick: Option<(Instant, Duration)>,
    /// Whether the call has exceeded its CPU time or its elapsed time.
    timed_out: bool,
}

/// Why a call has given no answer.
pub(super) struct Stopped {
    pub(super) error: Error,
    pub(super) last_words: Option<Box<LastWords>>,
    /// Whether the call has exceeded a time limit, and so deserves a retry.
    pub(super) timed_out: bool,
}

impl From<Error> for Stopped {
    fn from(error: Error) -> Self {
        Self { error, last_words: None, timed_out: false }
    }
}

fn thread_cpu() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

/// A store for calls within this budget.
pub(super) fn store(runtime: &Runtime, budget: Budget) -> Store<Meter> {
    let meter = Meter {
        memory_bytes: 0,
        memory_limit: runtime.limits.memory_bytes,
        table_limit: runtime.limits.table_elements,
        budget,
        first_tick: None,
        timed_out: false,
    };
    let mut store = Store::new(&runtime.engine, meter);
    store.limiter(|meter| meter);
    // This limits the bytes that wasmtime copies out of the policy's memory for a result.
    store.set_hostcall_fuel(runtime.limits.result_bytes);
    store.epoch_deadline_callback(|mut store| {
        store.data_mut().tick()?;
        Ok(UpdateDeadline::Continue(1))
    });
    store
}

/// Refills the store's fuel, restarts its time limits, and runs `work` on this thread. If `work`
/// creates an instance, the policy's start function counts against the same budget.
pub(super) fn run<T>(
    store: &mut Store<Meter>,
    work: impl FnOnce(&mut Store<Meter>) -> Result<T>,
) -> Result<T, Stopped> {
    store.data_mut().first_tick = None;
    store.set_fuel(store.data().budget.fuel)?;
    store.set_epoch_deadline(1);
    work(store).map_err(|error| Stopped {
        last_words: after_panic(&error, store),
        timed_out: store.data().timed_out,
        error,
    })
}

/// The fuel that the current [`run`] has used.
pub(super) fn fuel_used(store: &Store<Meter>) -> Result<u64> {
    Ok(store.data().budget.fuel.saturating_sub(store.get_fuel()?))
}

impl Meter {
    /// Checks the time limits. Too much CPU time is the policy's fault. Too much elapsed time
    /// without that means that the machine is busy.
    fn tick(&mut self) -> Result<(), Failure> {
        let Some((began, cpu_before)) = self.first_tick else {
            self.first_tick = Some((Instant::now(), thread_cpu()));
            return Ok(());
        };
        let Budget { cpu, wall, .. } = self.budget;
        let (used, elapsed) = (thread_cpu().saturating_sub(cpu_before), began.elapsed());
        let (kind, what, measured, limit) = if used > cpu {
            (Cpu, "of CPU time", used, cpu)
        } else if elapsed > wall {
            (Busy, "on a busy machine", elapsed, wall)
        } else {
            return Ok(());
        };
        self.timed_out = true;
        let (ms, limit) = (measured.as_secs_f64() * 1e3, limit.as_millis());
        Err(kind.with(format!("the policy took {ms:.2} ms {what}; the limit is {limit} ms")))
    }
}

/// Allows a memory or a table to grow to `wanted`, or ends the call if that is above `limit`.
fn grant(what: &str, wanted: usize, limit: usize) -> Result<bool> {
    match Problem::above(what, wanted, limit) {
        Some(problem) => Err(Memory.with(format!("the policy asked for {problem}")).into()),
        None => Ok(true),
    }
}

/// Limits the growth of memories and tables. A refusal ends the call, so that a policy cannot spend
/// its time on retries.
impl ResourceLimiter for Meter {
    fn memory_growing(&mut self, from: usize, to: usize, _: Option<usize>) -> Result<bool> {
        self.memory_bytes = self.memory_bytes.saturating_add(to.saturating_sub(from));
        grant("bytes of memory", self.memory_bytes, self.memory_limit)
    }

    fn table_growing(&mut self, _: usize, to: usize, _: Option<usize>) -> Result<bool> {
        grant("table elements", to, self.table_limit)
    }

    fn memory_grow_failed(&mut self, error: Error) -> Result<()> {
        Err(Memory.with(format!("the policy could not grow its memory: {error:#}")).into())
    }

    fn table_grow_failed(&mut self, error: Error) -> Result<()> {
        Err(Memory.with(format!("the policy could not grow a table: {error:#}")).into())
    }
}

/// The panic message that the policy has left in its memory, if it trapped at `unreachable`, as a
/// panic does.
fn after_panic(error: &Error, store: &Store<Meter>) -> Option<Box<LastWords>> {
    error.downcast_ref::<Trap>().filter(|trap| **trap == Trap::UnreachableCodeReached)?;
    last_words::in_memory(error.downcast_ref::<WasmCoreDump>()?.memories().first()?.data(store))
}

pub(super) fn too_large(result_bytes: usize) -> Failure {
    BadValue
        .with(format!("the policy returned too large an answer; the limit is {result_bytes} bytes"))
}

/// Classifies the error that ended a call, and words it for the policy's author.
pub(super) fn explain(error: &Error, limits: &Limits, Budget { fuel, .. }: Budget) -> Failure {
    let Limits { slots, stack_bytes, result_bytes, .. } = limits;
    if let Some(failure) = error.downcast_ref::<Failure>() {
        return failure.clone();
    }
    if error.is::<PoolConcurrencyLimitError>() {
        return Busy.with(format!("all {slots} sandbox slots for running policies are in use"));
    }
    // After a trap, the outermost context of the error is a core dump. Leave it out of the message.
    let causes = error.chain().skip(usize::from(error.is::<WasmCoreDump>()));
    let text = causes.map(ToString::to_string).collect::<Vec<_>>().join(": ");
    match error.downcast_ref::<Trap>() {
        Some(Trap::OutOfFuel) => {
            Cpu.with(format!("the policy used up its CPU fuel; the limit is {fuel} units"))
        }
        Some(Trap::StackOverflow) => {
            Stack.with(format!("the policy used up its stack; the limit is {stack_bytes} bytes"))
        }
        Some(Trap::UnreachableCodeReached) => FailureKind::Trap
            .with("the policy trapped: it panicked or reached `unreachable`".to_owned()),
        Some(Trap::HostcallFuelExhausted) => too_large(*result_bytes),
        Some(trap) => {
            FailureKind::Trap.with(trap.to_string().replace("wasm trap", "the policy trapped"))
        }
        None if error.is::<rustix::io::Errno>() || error.is::<std::io::Error>() => {
            Busy.with(format!("a system call failed while running the policy: {text}"))
        }
        None => BadValue.with(format!("the policy returned a malformed answer: {text}")),
    }
}
