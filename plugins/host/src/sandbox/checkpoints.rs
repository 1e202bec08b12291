//! Makes functions check their budget when they return. This runs in the child.
//!
//! Wasmtime checks time and fuel where a function or a loop begins. A guest that recurses deeply
//! and works on the way back would pass no check for seconds. So every function that calls
//! another gets an empty loop before each of its exits.

use wasmparser::{BinaryReader, FunctionBody, Operator, Parser, Result};

const EMPTY_LOOP: [u8; 3] = [0x03, 0x40, 0x0b];
pub(super) const HEADER_BYTES: usize = 8;
const NESTED_MODULE: u8 = 1;
const NESTED_COMPONENT: u8 = 4;
const CODE: u8 = 10;

/// Rewrites a valid component or module. Wasmtime validates the result again.
pub(super) fn insert(binary: &[u8]) -> Result<Vec<u8>> {
    let mut reader = BinaryReader::new(binary, 0);
    let mut out = reader.read_bytes(HEADER_BYTES)?.to_vec();
    while !reader.eof() {
        let (id, length) = (reader.read_u8()?, reader.read_var_u32()?);
        let section = reader.read_bytes(length as usize)?;
        out.push(id);
        match (Parser::is_component(binary), id) {
            (true, NESTED_MODULE | NESTED_COMPONENT) => push_sized(&mut out, &insert(section)?),
            (false, CODE) => push_sized(&mut out, &code(section)?),
            _ => push_sized(&mut out, section),
        }
    }
    Ok(out)
}

fn code(section: &[u8]) -> Result<Vec<u8>> {
    let mut reader = BinaryReader::new(section, 0);
    let count = reader.read_var_u32()?;
    let mut out = section[..reader.original_position()].to_vec();
    for _ in 0..count {
        let length = reader.read_var_u32()?;
        push_sized(&mut out, &function(reader.read_bytes(length as usize)?)?);
    }
    Ok(out)
}

fn function(body: &[u8]) -> Result<Vec<u8>> {
    let mut operators = FunctionBody::new(BinaryReader::new(body, 0)).get_operators_reader()?;
    let (mut out, mut copied, mut depth, mut called) = (Vec::new(), 0, 0, false);
    while !operators.eof() {
        let (operator, at) = operators.read_with_offset()?;
        let mut exits = false;
        match operator {
            Operator::Call { .. } | Operator::CallIndirect { .. } => called = true,
            Operator::Block { .. } | Operator::Loop { .. } | Operator::If { .. } => depth += 1,
            Operator::End if depth > 0 => depth -= 1,
            Operator::End | Operator::Return => exits = true,
            Operator::Br { relative_depth } | Operator::BrIf { relative_depth } => {
                exits = relative_depth == depth;
            }
            Operator::BrTable { targets } => {
                exits =
                    targets.targets().flatten().chain([targets.default()]).any(|to| to == depth);
            }
            _ => {}
        }
        // From a call, only a loop leads back to an earlier exit, and that loop checks.
        if exits && called {
            out.extend(&body[copied..at]);
            out.extend(EMPTY_LOOP);
            copied = at;
        }
    }
    out.extend(&body[copied..]);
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
