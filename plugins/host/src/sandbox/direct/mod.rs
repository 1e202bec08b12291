//! Evaluates a request by calling a policy's core module directly, which is faster than calling its
//! component.
//!
//! A *core module* is plain WebAssembly, and a *component* wraps core modules in a typed interface.
//! Instantiating the component and checking its types is about half of the cost of a call. An
//! upload that is a single core module needs neither, because its types were checked when it was
//! loaded. So for the one export that runs on every request, this module encodes the arguments and
//! decodes the result itself, by the rules of the component model's canonical ABI. The limits on
//! fuel, time and memory are the same as for a component.

mod answer;
mod arguments;
mod reuse;

pub(super) use reuse::Reused;

use super::meter::Meter;
use super::values::{Input, wit};
use arguments::{Heap, Writer};
use wasmtime::{
    Extern, Instance, InstancePre, Linker, Memory, Module, ModuleExport, Result, Store, TypedFunc,
    format_err,
};

/// The name under which a component exports its core module. `inspect.rs` adds this export when the
/// upload is compiled.
pub(super) const MODULE_EXPORT: &str = "leasehold-core-module";

/// A policy's core module, ready to be instantiated, with its exports looked up in advance.
#[derive(Clone)]
pub(super) struct Direct {
    linked: InstancePre<Meter>,
    memory: ModuleExport,
    realloc: ModuleExport,
    evaluate: ModuleExport,
}

/// A running instance of the policy, with the exports that an evaluation uses.
struct Guest {
    instance: Instance,
    memory: Memory,
    realloc: TypedFunc<(u32, u32, u32, u32), u32>,
    evaluate: TypedFunc<u32, u32>,
}

impl Direct {
    /// Looks up the module's memory, its allocator, and the function whose name is in the argument
    /// `evaluate`. Returns `None` if one is missing, and the policy is then called as a component.
    pub(super) fn link(module: &Module, evaluate: &str) -> Option<Self> {
        Some(Self {
            linked: Linker::new(module.engine()).instantiate_pre(module).ok()?,
            memory: module.get_export_index("memory")?,
            realloc: module.get_export_index("cabi_realloc")?,
            evaluate: module.get_export_index(evaluate)?,
        })
    }

    /// Evaluates in a new instance.
    pub(super) fn evaluate(
        &self,
        store: &mut Store<Meter>,
        input: Input<'_>,
        result_bytes: usize,
    ) -> Result<wit::Outcome> {
        let guest = self.instantiate(store)?;
        let arguments = Writer(&mut OwnBlocks { guest: &guest, store }).arguments(input)?;
        guest.evaluate(store, arguments, result_bytes)
    }

    fn instantiate(&self, store: &mut Store<Meter>) -> Result<Guest> {
        let instance = self.linked.instantiate(&mut *store)?;
        let exports = [&self.memory, &self.realloc, &self.evaluate];
        let exports = exports.map(|export| instance.get_module_export(&mut *store, export));
        let [
            Some(Extern::Memory(memory)),
            Some(Extern::Func(realloc)),
            Some(Extern::Func(evaluate)),
        ] = exports
        else {
            return Err(format_err!("a WebAssembly export of the policy has the wrong type"));
        };
        let realloc = realloc.typed(&*store)?;
        Ok(Guest { instance, memory, realloc, evaluate: evaluate.typed(&*store)? })
    }
}

impl Guest {
    /// Copies the bytes into a new block of the guest's allocator, and returns its address.
    fn copy(&self, store: &mut Store<Meter>, bytes: &[u8], alignment: usize) -> Result<u32> {
        let wanted = (0, 0, alignment as u32, u32::try_from(bytes.len())?);
        let address = self.realloc.call(&mut *store, wanted)?;
        self.memory.write(store, address as usize, bytes).map_err(|_| {
            format_err!(
                "the policy's memory allocator (`cabi_realloc`) returned a block that is out \
                 of bounds"
            )
        })?;
        Ok(address)
    }

    /// Calls the policy with the address of its arguments, and decodes the result. The export that
    /// would free the result is not called, because the instance is dropped or reset afterwards.
    fn evaluate(
        &self,
        store: &mut Store<Meter>,
        arguments: u32,
        result_bytes: usize,
    ) -> Result<wit::Outcome> {
        let address = self.evaluate.call(&mut *store, arguments)?;
        answer::read(self.memory.data(&*store), address as usize, result_bytes)
    }
}

/// Allocates a separate block for each string and list. An uploaded policy may free each of them,
/// with an allocator that we know nothing about.
struct OwnBlocks<'a> {
    guest: &'a Guest,
    store: &'a mut Store<Meter>,
}

impl Heap for OwnBlocks<'_> {
    fn place(&mut self, bytes: &[u8], alignment: usize) -> Result<u32> {
        self.guest.copy(self.store, bytes, alignment)
    }
}
