//! Rewrites a policy's code so that its limits on time and on fuel (the number of instructions) are
//! also checked when functions return. This runs in the child process that compiles the policy.
//!
//! Wasmtime checks those limits only where a function or a loop begins. A policy that recurses
//! deeply and does its work on the way back could run for seconds without passing a check. So in
//! every function that calls another, an empty loop is inserted before each exit that can follow a
//! call.

use super::sections::{self, push_sized};
use wasmparser::{BinaryReader, FunctionBody, Operator, Parser, Result};

/// The instructions `loop` (without a result) and `end`.
const EMPTY_LOOP: [u8; 3] = [0x03, 0x40, 0x0b];
/// The id of a component's section that holds a core module.
const NESTED_MODULE: u8 = 1;
/// The id of a component's section that holds another component.
const NESTED_COMPONENT: u8 = 4;
/// The id of a core module's section that holds the function bodies.
const CODE: u8 = 10;

/// Rewrites a valid component or module. Wasmtime validates the result again.
pub(super) fn insert(binary: &[u8]) -> Result<Vec<u8>> {
    sections::rewrite(binary, |id, section| match (Parser::is_component(binary), id) {
        (true, NESTED_MODULE | NESTED_COMPONENT) => insert(section),
        (false, CODE) => code(section),
        _ => Ok(section.to_vec()),
    })
}

fn code(section: &[u8]) -> Result<Vec<u8>> {
    let mut reader = BinaryReader::new(section, 0);
    let count = reader.read_var_u32()?;
    let mut out = section[..reader.current_position()].to_vec();
    for _ in 0..count {
        let length = reader.read_var_u32()?;
        push_sized(&mut out, &function(reader.read_bytes(length as usize)?)?);
    }
    Ok(out)
}

/// Inserts the checks into one function body. A branch to the outermost level is an exit too.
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
        // An exit before the first call needs no check. Only a loop can lead from a call back to
        // that exit, and the loop has its own check.
        if exits && called {
            let at = at as usize;
            out.extend(&body[copied..at]);
            out.extend(EMPTY_LOOP);
            copied = at;
        }
    }
    out.extend(&body[copied..]);
    Ok(out)
}
