//! Decodes a policy's result, the `outcome` record of `plugins/wit/policy.wit`, from the policy's
//! memory.
//!
//! The offsets follow the canonical ABI, which defines how WebAssembly components lay out values.
//! The record has the decision (a tag byte, and the fields of that case) and then the list of
//! notes. The policy is untrusted and chooses every address and length, so each read is checked
//! against the memory's bounds, and the total size is limited.

use crate::sandbox::meter::too_large;
use crate::sandbox::values::wit;
use wasmtime::{Result, format_err};

/// The alignment of an outcome, which has 64-bit fields.
const ALIGNMENT: usize = 8;
/// The offset of the decision's fields, after its padded tag.
const CASE_FIELDS: usize = 8;
/// The offset of the notes. They follow the decision's longest case, which is `adjust`.
const NOTES: usize = 48;
/// The size of a string field, which is an address and a length.
const STRING_BYTES: usize = 8;
/// The size of an `option<u64>`, which is a padded flag and the number.
const OPTION_BYTES: usize = 16;

/// Decodes the outcome at the address `at`. Fails if its strings and notes take more than
/// `bytes_max`.
pub(super) fn read(memory: &[u8], at: usize, bytes_max: usize) -> Result<wit::Outcome> {
    if !at.is_multiple_of(ALIGNMENT) {
        return Err(format_err!("the pointer to the policy's result is not aligned"));
    }
    let mut reader = Reader { memory, bytes_max, bytes_read: 0 };
    Ok(wit::Outcome { decision: reader.decision(at)?, notes: reader.texts(at + NOTES)? })
}

struct Reader<'a> {
    memory: &'a [u8],
    bytes_max: usize,
    bytes_read: usize,
}

impl<'a> Reader<'a> {
    fn decision(&mut self, at: usize) -> Result<wit::Decision> {
        let fields = at + CASE_FIELDS;
        Ok(match self.number(at)? {
            [0] => wit::Decision::Allow,
            [1] => wit::Decision::Deny(wit::Denial {
                code: self.text(fields)?,
                reason: self.text(fields + STRING_BYTES)?,
            }),
            [2] => wit::Decision::Adjust(wit::Changes {
                ttl_ms: self.option(fields)?.map(u64::from_le_bytes),
                wait_ms: self.option(fields + OPTION_BYTES)?.map(u64::from_le_bytes),
                priority: self.option(fields + 2 * OPTION_BYTES)?.map(u8::from_le_bytes),
            }),
            [3] => wit::Decision::Shed(wit::Backoff {
                retry_after_ms: u32::from_le_bytes(self.number(fields)?),
                reason: self.text(fields + size_of::<u32>())?,
            }),
            [other] => {
                return Err(format_err!(
                    "the policy returned an unknown kind of decision ({other})"
                ));
            }
        })
    }

    /// Reads an optional number of `SIZE` bytes. The flag before the number is padded to the same
    /// size.
    fn option<const SIZE: usize>(&self, at: usize) -> Result<Option<[u8; SIZE]>> {
        match self.number(at)? {
            [0] => Ok(None),
            [1] => self.number(at + SIZE).map(Some),
            [other] => Err(format_err!(
                "an optional field of the policy's result has an invalid encoding ({other})"
            )),
        }
    }

    fn texts(&mut self, at: usize) -> Result<Vec<String>> {
        let (address, count) = self.list(at)?;
        if !address.is_multiple_of(align_of::<u32>()) {
            return Err(format_err!("the pointer to the policy's notes is not aligned"));
        }
        self.slice(address, count.saturating_mul(STRING_BYTES))?;
        self.charge(count * size_of::<String>())?;
        (0..count).map(|nth| self.text(address + nth * STRING_BYTES)).collect()
    }

    fn text(&mut self, at: usize) -> Result<String> {
        let (address, length) = self.list(at)?;
        let bytes = self.slice(address, length)?;
        self.charge(length)?;
        Ok(str::from_utf8(bytes)?.to_owned())
    }

    /// Reads the address and the length of a list or a string.
    fn list(&self, at: usize) -> Result<(usize, usize)> {
        let address = u32::from_le_bytes(self.number(at)?);
        let length = u32::from_le_bytes(self.number(at + size_of::<u32>())?);
        Ok((address as usize, length as usize))
    }

    fn number<const SIZE: usize>(&self, at: usize) -> Result<[u8; SIZE]> {
        Ok(self.slice(at, SIZE)?.try_into()?)
    }

    fn slice(&self, at: usize, length: usize) -> Result<&'a [u8]> {
        let bytes = self.memory.get(at..).and_then(|rest| rest.get(..length));
        bytes.ok_or_else(|| {
            format_err!("part of the policy's result is out of bounds of its memory")
        })
    }

    /// Counts copied bytes against the limit. The size of the policy's memory does not bound the
    /// result, because many strings can point to the same bytes.
    fn charge(&mut self, bytes: usize) -> Result<()> {
        self.bytes_read += bytes;
        if self.bytes_read > self.bytes_max {
            return Err(too_large(self.bytes_max).into());
        }
        Ok(())
    }
}
