//! Saves creating an instance for each call of a built-in policy: each thread keeps one instance,
//! and resets it after each call.
//!
//! The requests of all tenants share these instances, so a call must leave no trace. The reset
//! makes no assumption about what the policy writes: it restores the whole memory and every mutable
//! global. An instance whose call has failed or has grown the memory is dropped.
//!
//! Uploaded policies never take this path, for two reasons:
//!
//! - Tables and segments are not reset. That is safe only because no built-in policy has an
//!   instruction that changes them, which a test checks.
//! - All arguments are copied into one block, although the policy frees each string separately. The
//!   bump allocator of the built-in policies tolerates that, and other allocators would not.

use super::arguments::{Heap, WIDE, Writer};
use super::{Direct, Guest};
use crate::sandbox::limits::IDLE_INSTANCES_MAX;
use crate::sandbox::meter::{self, Meter, Stopped};
use crate::sandbox::policy::Evaluation;
use crate::sandbox::runtime::Runtime;
use crate::sandbox::state_exports;
use crate::sandbox::values::Input;
use parking_lot::Mutex;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use wasmtime::{Global, Mutability, Result, Store, Val, ensure};

/// Room for the arguments of an ordinary request.
const BLOCK_BYTES: usize = 1 << 10;

/// The reusable instances of one built-in policy.
pub(in crate::sandbox) struct Reused {
    direct: Direct,
    image: Image,
    /// The address of the first block that a new or reset instance allocates. Because it is always
    /// the same, the pointers within the arguments can be computed before the block is allocated.
    first_block: u32,
    /// The idle instances, indexed by a number of the thread, so that an instance tends to stay in
    /// one core's caches.
    idle: [Mutex<Option<Box<ReusableInstance>>>; IDLE_INSTANCES_MAX],
}

/// The memory of a new instance. Most of it is zeros, which are written faster than they are copied.
struct Image {
    bytes: Box<[u8]>,
    /// The range of `bytes` outside of which all bytes are zero.
    data: Range<usize>,
}

struct ReusableInstance {
    store: Store<Meter>,
    guest: Guest,
    /// The mutable globals, with their initial values.
    globals: Vec<(Global, Val)>,
}

impl Reused {
    /// Creates one instance in `store`, to copy its initial memory and to learn the address of its
    /// first allocation.
    pub(in crate::sandbox) fn new(direct: &Direct, store: &mut Store<Meter>) -> Result<Self> {
        let guest = direct.instantiate(store)?;
        let image = Image::of(guest.memory.data(&*store));
        let first_block = guest.copy(store, &[0], WIDE)?;
        Ok(Self { direct: direct.clone(), image, first_block, idle: Default::default() })
    }

    pub(in crate::sandbox) fn evaluate(
        &self,
        runtime: &Runtime,
        input: Input<'_>,
    ) -> Result<Evaluation, Stopped> {
        let mut block = Block { address: self.first_block, bytes: Vec::with_capacity(BLOCK_BYTES) };
        let arguments = Writer(&mut block).arguments(input)?;

        let idle = self.own_place().lock().take();
        let mut kept = idle.map_or_else(|| self.instantiate(runtime), Ok)?;
        let ReusableInstance { store, guest, .. } = &mut *kept;
        let evaluation = meter::run(store, |store| {
            let address = guest.copy(store, &block.bytes, WIDE)?;
            ensure!(address == block.address, "the policy's first block has moved");
            Evaluation::of(guest.evaluate(store, arguments, runtime.limits.result_bytes)?, store)
        })?;

        let has_grown = guest.memory.data_size(&*store) != self.image.bytes.len();
        if !has_grown {
            kept.reset(&self.image)?;
            *self.own_place().lock() = Some(kept);
        }
        Ok(evaluation)
    }

    /// This thread's slot in `idle`. If there are more threads than slots, several share one.
    fn own_place(&self) -> &Mutex<Option<Box<ReusableInstance>>> {
        static THREADS: AtomicUsize = AtomicUsize::new(0);
        thread_local!(static THREAD: usize = THREADS.fetch_add(1, Ordering::Relaxed));
        &self.idle[THREAD.with(|number| number % IDLE_INSTANCES_MAX)]
    }

    fn instantiate(&self, runtime: &Runtime) -> Result<Box<ReusableInstance>, Stopped> {
        let mut store = meter::store(runtime, runtime.limits.evaluate);
        let guest = meter::run(&mut store, |store| self.direct.instantiate(store))?;
        let exports = guest.instance.exports(&mut store);
        let state = exports.filter(|export| export.name().starts_with(state_exports::PREFIX));
        let mut globals: Vec<_> = state.filter_map(|export| export.into_global()).collect();
        globals.retain(|global| global.ty(&store).mutability() == Mutability::Var);
        let globals = globals.into_iter().map(|it| (it, it.get(&mut store))).collect();
        Ok(Box::new(ReusableInstance { store, guest, globals }))
    }
}

impl ReusableInstance {
    fn reset(&mut self, Image { bytes, data }: &Image) -> Result<()> {
        let memory = self.guest.memory.data_mut(&mut self.store);
        memory[..data.start].fill(0);
        memory[data.clone()].copy_from_slice(&bytes[data.clone()]);
        memory[data.end..].fill(0);
        self.globals.iter().try_for_each(|(global, first)| global.set(&mut self.store, *first))
    }
}

impl Image {
    fn of(memory: &[u8]) -> Self {
        let start = memory.iter().position(|byte| *byte != 0).unwrap_or(0);
        let end = memory.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        Self { bytes: memory.into(), data: start..end }
    }
}

/// A buffer with all arguments of a call, whose pointers assume that it will be copied to
/// `address`.
struct Block {
    address: u32,
    bytes: Vec<u8>,
}

impl Heap for Block {
    fn place(&mut self, bytes: &[u8], alignment: usize) -> Result<u32> {
        let offset = self.bytes.len().next_multiple_of(alignment);
        self.bytes.resize(offset, 0);
        self.bytes.extend_from_slice(bytes);
        Ok(u32::try_from(self.address as usize + offset)?)
    }
}

#[cfg(test)]
mod tests;
