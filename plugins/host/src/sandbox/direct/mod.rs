//! Evaluates a request in an instance of a policy's core module, without the component around it.
//!
//! The component's instance and its type checks are about half of what a call costs. An upload that
//! is one core module needs neither: its types were checked when it was loaded. So this module does
//! the canonical ABI itself, for the one export that is called for every request. The store, its
//! limits and the fresh instance are the same as for a component.

mod answer;
mod arguments;

use super::meter::Meter;
use super::values::{Input, wit};
use wasmtime::{Extern, InstancePre, Linker, Module, ModuleExport, Result, Store, format_err};

/// The name under which a component exports the core module that it was made of.
pub(super) const MODULE_EXPORT: &str = "leasehold-core-module";

pub(super) struct Direct {
    linked: InstancePre<Meter>,
    memory: ModuleExport,
    realloc: ModuleExport,
    evaluate: ModuleExport,
}

impl Direct {
    /// `None` if the module's exports have other names than the usual ones.
    pub(super) fn link(module: &Module, evaluate: &str) -> Option<Self> {
        Some(Self {
            linked: Linker::new(module.engine()).instantiate_pre(module).ok()?,
            memory: module.get_export_index("memory")?,
            realloc: module.get_export_index("cabi_realloc")?,
            evaluate: module.get_export_index(evaluate)?,
        })
    }

    /// The function that would free the answer is not called, since the instance ends here.
    pub(super) fn evaluate(
        &self,
        store: &mut Store<Meter>,
        input: Input<'_>,
        result_bytes: usize,
    ) -> Result<wit::Outcome> {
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
        let arguments = arguments::Writer { store, memory, realloc }.arguments(input)?;
        let address: u32 = evaluate.typed(&*store)?.call(&mut *store, arguments)?;
        answer::read(memory.data(&*store), address as usize, result_bytes)
    }
}
