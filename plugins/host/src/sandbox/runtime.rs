//! Configures and starts a wasmtime engine. All policies with the same limits share one
//! [`Runtime`].
//!
//! A runtime has a pool with a fixed number of *slots*, each with the memory for one instance. The
//! pool is reserved at the start, so that creating an instance for each call is cheap.

use super::errors::{Rejection, Step};
use super::limits::{Limits, Tier};
use super::ticker::Ticker;
use wasmparser::WasmFeatures;
use wasmtime::{Config, Enabled, Engine, PoolingAllocationConfig, WasmBacktraceDetails};

/// The WebAssembly features that a policy may use, which cover what LLVM emits. They are listed
/// explicitly, so that a feature that a later wasmtime enables by default stays off.
pub(super) const FEATURES: WasmFeatures = WasmFeatures::WASM2
    .difference(WasmFeatures::GC_TYPES)
    .union(WasmFeatures::EXTENDED_CONST)
    .union(WasmFeatures::COMPONENT_MODEL);

pub(super) struct Runtime {
    pub(super) engine: Engine,
    pub(super) limits: Limits,
    pub(super) ticker: Ticker,
}

impl Runtime {
    pub(super) fn start(limits: Limits) -> Result<Self, Rejection> {
        let started =
            Engine::new(config(&limits).allocation_strategy(pool(&limits))).and_then(|engine| {
                let ticked = engine.clone();
                Ok(Self {
                    engine,
                    limits,
                    ticker: Ticker::start(move || ticked.increment_epoch())?,
                })
            });
        started.map_err(|error| {
            let advice = "it needs address space, so check the node's `ulimit -v`";
            Rejection::transient(
                Step::Link,
                format!("cannot start the sandbox ({advice}): {error:#}"),
            )
        })
    }
}

/// The engine's settings. The child process that compiles a policy must use the same settings as
/// the parent that runs it.
pub(super) fn config(limits: &Limits) -> Config {
    let mut config = Config::new();
    config
        .wasm_features(WasmFeatures::all(), false)
        .wasm_features(FEATURES, true)
        .epoch_interruption(true)
        .consume_fuel(true)
        .max_wasm_stack(limits.stack_bytes)
        .cranelift_nan_canonicalization(true)
        .wasm_backtrace_max_frames(None)
        // A panicking policy leaves its message in its memory, and a core dump is the only way to
        // reach the memory of a component.
        .coredump_on_trap(true)
        .wasm_backtrace_details(WasmBacktraceDetails::Disable)
        .generate_address_map(false)
        .native_unwind_info(false)
        .memory_may_move(false);
    // The tier follows from the size of a policy: `Large` is for one that carries an interpreter,
    // and `Standard` for the others. The pool for large policies has few slots, so each keeps
    // wasmtime's default of 4 GiB of address space, with which no bounds checks need to be
    // compiled. Standard policies reserve only their memory limit. Their initial data is so small
    // that copying it is as fast as mapping it, and a copy needs no file descriptor.
    if limits.tier == Tier::Standard {
        config
            .memory_reservation(limits.memory_bytes as u64)
            .memory_guard_size(64 << 10)
            .memory_init_cow(false);
    }
    config
}

fn pool(limits: &Limits) -> PoolingAllocationConfig {
    let total = |each: usize| (limits.slots * each) as u32;
    let mut pool = PoolingAllocationConfig::new();
    pool.total_component_instances(total(1))
        .total_core_instances(total(limits.instances))
        .total_memories(total(limits.memories))
        .total_tables(total(limits.tables))
        .max_core_instances_per_component(limits.instances as u32)
        .max_memories_per_component(limits.memories as u32)
        .max_tables_per_component(limits.tables as u32)
        .max_tables_per_module(limits.tables as u32)
        .max_component_instance_size(limits.upload_bytes)
        .max_core_instance_size(limits.upload_bytes)
        .max_memory_size(limits.memory_bytes)
        .table_elements(limits.table_elements)
        .linear_memory_keep_resident(limits.resident_bytes)
        .table_keep_resident(64 << 10)
        // A slot's memory is cleared after each call. With a scan of the kernel's page map,
        // wasmtime would clear only the pages that it finds dirty. The scan skips a page that is
        // swapped out, so the next call in the slot could read that page's data.
        .pagemap_scan(Enabled::No);
    pool
}

#[cfg(test)]
mod tests {
    use crate::sandbox::{Sandbox, testing};

    #[test]
    fn slots_are_cleared_without_asking_which_pages_are_present() {
        Sandbox::new(false).load(&testing::allow()).expect("it compiles");
        let open = std::fs::read_dir("/proc/self/fd").expect("a list").flatten();
        let mut files = open.filter_map(|fd| fd.path().read_link().ok());
        assert_eq!(files.find(|file| file.ends_with("pagemap")), None);
    }
}
