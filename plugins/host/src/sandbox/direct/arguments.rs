//! Encodes the arguments of an evaluation for a policy's memory, without wasmtime's generated
//! bindings.
//!
//! The layout follows the canonical ABI, which defines how WebAssembly components pass values: each
//! number is little-endian and aligned to its size, and a string or a list is an address and a
//! length that point to a separate block. The order of the fields and the numbers of the cases must
//! match the interface in `plugins/wit`.

use crate::sandbox::values::{Input, facts_wit, wit};
use leasehold_wire::api::Mode;
use leasehold_wire::api::policy::{HOLDERS_MAX, PolicyLoad, PolicyOperation, PolicyRequest};
use wasmtime::Result;

/// The alignment of whatever has a 64-bit field.
pub(super) const WIDE: usize = 8;
/// The alignment of a string or list, which is an address and a length.
const POINTER: usize = 4;
/// Room for the arguments of either version of the policy interface, 0.1.0 or 0.2.0.
const ARGUMENTS_BYTES: usize = 256;

/// A buffer for consecutive fields of records. It pads each number to its alignment.
#[derive(Default)]
struct Fields(Vec<u8>);

impl Fields {
    fn align(&mut self, alignment: usize) {
        self.0.resize(self.0.len().next_multiple_of(alignment), 0);
    }

    fn put<const SIZE: usize>(&mut self, little_endian: [u8; SIZE]) {
        self.align(SIZE);
        self.0.extend_from_slice(&little_endian);
    }

    fn put_list(&mut self, address: u32, length: usize) {
        self.put(address.to_le_bytes());
        self.put((length as u32).to_le_bytes());
    }

    /// Starts a variant whose widest case has a 64-bit field.
    fn put_case(&mut self, case: u8) {
        self.align(WIDE);
        self.put([case]);
        self.align(WIDE);
    }
}

/// Allocates blocks in the memory of the guest, which is the running policy.
pub(super) trait Heap {
    /// Stores the bytes in a block with this alignment, and returns the block's address in the
    /// guest's memory.
    fn place(&mut self, bytes: &[u8], alignment: usize) -> Result<u32>;
}

pub(super) struct Writer<'a>(pub(super) &'a mut dyn Heap);

impl Writer<'_> {
    /// Writes all arguments as one record, and returns its address. The canonical ABI passes
    /// arguments in this way if they are more than 16 values.
    pub(super) fn arguments(&mut self, input: Input<'_>) -> Result<u32> {
        let mut out = Fields(Vec::with_capacity(ARGUMENTS_BYTES));
        self.request(&mut out, &input.asked.request)?;
        self.load(&mut out, &input.asked.load)?;
        // Only version 0.2.0 takes `facts` (further inputs, such as the lock's previous grant) and
        // `data` (the bytes that the policy's `prepare` function has returned).
        if let Some(facts) = input.facts {
            self.facts(&mut out, facts)?;
        }
        self.list(&mut out, input.settings, WIDE, Self::setting)?;
        if input.facts.is_some() {
            self.bytes(&mut out, input.data)?;
        }
        self.0.place(&out.0, WIDE)
    }

    fn request(&mut self, out: &mut Fields, request: &PolicyRequest) -> Result<()> {
        out.put([u8::from(request.operation == PolicyOperation::Renew)]);
        for text in [&request.resource, &request.domain, &request.client_id, &request.principal] {
            self.bytes(out, text.as_bytes())?;
        }
        out.put([u8::from(request.mode == Mode::Shared)]);
        out.put(request.ttl_ms.to_le_bytes());
        out.put(request.wait_ms.to_le_bytes());
        out.put([request.priority]);
        self.list(out, &request.metadata.0, POINTER, |writer, out, (key, value)| {
            writer.bytes(out, key.as_bytes())?;
            writer.bytes(out, value.as_bytes())
        })?;
        out.put(request.received_ms.to_le_bytes());
        Ok(())
    }

    fn load(&mut self, out: &mut Fields, load: &PolicyLoad) -> Result<()> {
        out.put(load.queue_depth.to_le_bytes());
        let holders = &load.resource_holders[..load.resource_holders.len().min(HOLDERS_MAX)];
        self.list(out, holders, WIDE, |writer, out, holder| {
            writer.bytes(out, holder.client_id.as_bytes())?;
            out.put(holder.held_ms.to_le_bytes());
            out.put(holder.remaining_ms.to_le_bytes());
            Ok(())
        })?;
        for count in [load.client_held, load.client_queued, load.node_inflight, load.node_limit] {
            out.put(count.to_le_bytes());
        }
        for number in [load.p50_us, load.p99_us, load.raft_lag] {
            out.put(number.to_le_bytes());
        }
        Ok(())
    }

    fn facts(&mut self, out: &mut Fields, facts: &facts_wit::Facts) -> Result<()> {
        self.texts(out, &facts.holding)?;
        out.put_case(facts.previous.is_some().into());
        out.put([facts.previous.map_or(0, |previous| previous.how as u8)]);
        out.put(facts.previous.map_or(0, |previous| previous.ended_ms).to_le_bytes());
        out.put(facts.waited_ms.to_le_bytes());
        out.put(facts.held_ms.to_le_bytes());
        out.put([u8::from(facts.permits.is_some())]);
        out.put(facts.permits.unwrap_or(0).to_le_bytes());
        out.align(WIDE);
        Ok(())
    }

    fn setting(&mut self, out: &mut Fields, setting: &wit::Setting) -> Result<()> {
        self.bytes(out, setting.key.as_bytes())?;
        match &setting.value {
            wit::Value::Flag(flag) => {
                out.put_case(0);
                out.put([u8::from(*flag)]);
            }
            wit::Value::Int(int) => {
                out.put_case(1);
                out.put(int.to_le_bytes());
            }
            wit::Value::Text(text) => {
                out.put_case(2);
                self.bytes(out, text.as_bytes())?;
            }
            wit::Value::Texts(texts) => {
                out.put_case(3);
                self.texts(out, texts)?;
            }
        }
        Ok(())
    }

    fn texts(&mut self, out: &mut Fields, texts: &[String]) -> Result<()> {
        self.list(out, texts, POINTER, |writer, out, text| writer.bytes(out, text.as_bytes()))
    }

    /// Writes the items into a block of their own, and appends that block's address and the number
    /// of items to `out`.
    fn list<T>(
        &mut self,
        out: &mut Fields,
        items: &[T],
        alignment: usize,
        write: impl Fn(&mut Self, &mut Fields, &T) -> Result<()>,
    ) -> Result<()> {
        let mut fields = Fields::default();
        for item in items {
            write(self, &mut fields, item)?;
            fields.align(alignment);
        }
        out.put_list(self.0.place(&fields.0, alignment)?, items.len());
        Ok(())
    }

    fn bytes(&mut self, out: &mut Fields, bytes: &[u8]) -> Result<()> {
        out.put_list(self.0.place(bytes, 1)?, bytes.len());
        Ok(())
    }
}
