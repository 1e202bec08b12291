//! Regular expressions for CEL's `matches`: a subset of RE2's syntax, searched in linear time.
//!
//! A pattern is first compiled to a *program*, which is a nondeterministic automaton (NFA). If
//! possible, the program is then converted to a *table*, a deterministic automaton (DFA), which
//! needs one lookup for each character whatever the pattern. The table of some patterns, such as
//! `a.{20}b`, would be huge. Such a pattern keeps its program, and a search simulates that, which
//! is slower.

mod alphabet;
mod pattern;
mod program;
mod simulation;
mod table;

use crate::meter::{Fault, Meter};
use program::Program;
pub(crate) use table::Room;

/// The first byte of a compiled pattern that is a table.
const TABLE: u8 = 0;
/// The first byte of a compiled pattern that is a program.
const PROGRAM: u8 = 1;

pub(crate) struct Compiled {
    pub(crate) bytes: Vec<u8>,
    /// The estimated cost of a search, in the meter's steps, for each character of an ordinary
    /// text.
    pub(crate) character_steps: usize,
}

/// Compiles a pattern. It becomes a table if that fits into `room`, the budget of bytes and
/// building work that the patterns of all rules share.
pub(crate) fn compile(
    pattern: &str,
    meter: &mut Meter,
    room: &mut Room,
) -> Result<Compiled, Fault> {
    let bytes = pattern::compile(pattern, meter)?;
    let program = Program::read(&bytes);
    let (form, bytes, character_steps) = match table::build(program, room) {
        Some(table) => (TABLE, table, table::CHARACTER_STEPS),
        None => (PROGRAM, bytes.clone(), simulation::usual_steps(program, meter)?),
    };
    Ok(Compiled { bytes: [&[form], &bytes[..]].concat(), character_steps })
}

/// Whether any part of the text matches.
pub(crate) fn search(compiled: &[u8], text: &str, meter: &mut Meter) -> Result<bool, Fault> {
    match compiled[0] {
        TABLE => table::search(&compiled[1..], text, meter),
        _ => simulation::search(Program::read(&compiled[1..]), text, meter),
    }
}
