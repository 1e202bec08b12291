//! Follows all paths through the automaton at once, as in Thompson's construction.

use super::instruction::{BOUNDARY, CLASS, END, FORK, Instruction, RANGE, START, decode};
use crate::meter::{Fault, Meter, NODE_STEPS};

/// The cost of one state at one position, and of one range of a class.
const STATE_STEPS: usize = 8;
const RANGE_STEPS: usize = 2;

/// Whether any part of the text matches.
pub(crate) fn search(compiled: &[u8], text: &str, meter: &mut Meter) -> Result<bool, Fault> {
    let program: &[Instruction] = compiled.as_chunks().0;
    meter.charge(NODE_STEPS + program.len())?;
    let is_anchored = matches!(program.first(), Some([START, ..]));
    let mut visited_at = vec![usize::MAX; program.len()];
    let mut states = vec![0];
    let mut next_states = Vec::new();
    let mut before = None;
    for (position, character) in text.chars().map(Some).chain([None]).enumerate() {
        let takes = |range: &Instruction| {
            let (_, low, high) = decode(range);
            character.is_some_and(|character| (low..=high).contains(&(character as i32)))
        };
        while let Some(state) = states.pop() {
            meter.charge(STATE_STEPS)?;
            let Some(instruction) = program.get(state) else { return Ok(true) };
            if std::mem::replace(&mut visited_at[state], position) == position {
                continue;
            }
            let next = state + 1;
            match decode(instruction) {
                (RANGE, ..) if takes(instruction) => next_states.push(next),
                (CLASS, count, _) => {
                    let ranges = &program[next..][..count as usize];
                    meter.charge(ranges.len() * RANGE_STEPS)?;
                    if ranges.iter().any(takes) {
                        next_states.push(next + ranges.len());
                    }
                }
                (FORK, one, other) => {
                    states.push(state.wrapping_add_signed(one as isize));
                    states.push(state.wrapping_add_signed(other as isize));
                }
                (START, ..) if before.is_none() => states.push(next),
                (END, ..) if character.is_none() => states.push(next),
                (BOUNDARY, wanted, _)
                    if wanted == i32::from(is_word(before) != is_word(character)) =>
                {
                    states.push(next)
                }
                _ => {}
            }
        }
        meter.charge(STATE_STEPS)?;
        if !is_anchored {
            next_states.push(0);
        } else if next_states.is_empty() {
            break;
        }
        std::mem::swap(&mut states, &mut next_states);
        before = character;
    }
    Ok(false)
}

fn is_word(character: Option<char>) -> bool {
    character.is_some_and(|character| character.is_ascii_alphanumeric() || character == '_')
}
