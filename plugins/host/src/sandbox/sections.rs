//! Helpers for rewriting a WebAssembly module or component. After its header, such a file is a
//! series of sections, each with an id byte, a length and its content.

use wasmparser::{BinaryReader, Result};

/// The magic number and the version.
const HEADER_BYTES: usize = 8;

/// Replaces each section with what `change` makes of its id and its content.
pub(super) fn rewrite(
    binary: &[u8],
    mut change: impl FnMut(u8, &[u8]) -> Result<Vec<u8>>,
) -> Result<Vec<u8>> {
    let mut reader = BinaryReader::new(binary, 0);
    let mut out = reader.read_bytes(HEADER_BYTES)?.to_vec();
    while !reader.eof() {
        let id = reader.read_u8()?;
        let length = reader.read_var_u32()?;
        let section = reader.read_bytes(length as usize)?;
        out.push(id);
        push_sized(&mut out, &change(id, section)?);
    }
    Ok(out)
}

/// Appends the length, then the bytes.
pub(super) fn push_sized(out: &mut Vec<u8>, bytes: &[u8]) {
    push_number(out, bytes.len());
    out.extend(bytes);
}

/// Appends a number in LEB128.
pub(super) fn push_number(out: &mut Vec<u8>, mut number: usize) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}
