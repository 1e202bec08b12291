//! Estimates, at compile time, what evaluating a CEL expression costs for an ordinary request. The
//! compiler refuses an expression whose estimate is above the limit.
//!
//! Costs are in *steps* (see `meter.rs`). Many depend on the length of a list or a string, so the
//! estimate also tracks the assumed length of each value. It is no upper bound: an unusually large
//! request is stopped by the meter at run time.

use crate::meter::{ELEMENT_STEPS, NODE_STEPS};
use crate::op::Op;
use crate::strings::TEXT_STEPS;

/// The assumed number of elements in a list from the request, and of characters in a name.
const USUAL_LENGTH: usize = 16;
/// The assumed number of characters in a metadata value, which may be prose.
pub(crate) const PROSE_LENGTH: usize = 1_024;

#[derive(Clone, Copy)]
pub(crate) struct Estimate {
    /// The cost of evaluating the expression, including its operands.
    pub(crate) steps: usize,
    /// The assumed length of the resulting list, map or string. For a regular expression, this is
    /// instead the steps that a search takes for each character.
    pub(crate) length: usize,
}

impl Estimate {
    /// The estimate for a literal or a variable.
    pub(crate) const LEAF: Self = Self { steps: NODE_STEPS, length: USUAL_LENGTH };

    /// The estimate for an operation, from those of its operands.
    pub(crate) fn of(op: Op, operands: &[Self]) -> Self {
        let sum = |parts: &[Self]| parts.iter().map(|part| part.steps).sum::<usize>();
        let (steps, length) = match (op, operands) {
            // The body runs once for each element. One run is counted with the operands below.
            (_, [range, body @ ..]) if op.is_comprehension() => {
                (range.length.saturating_sub(1).saturating_mul(sum(body)), range.length)
            }
            (Op::List, _) => (0, operands.len()),
            (Op::Map, _) => {
                // Each key is compared with those before it.
                let length = operands.len() / 2;
                (length * length * ELEMENT_STEPS, length)
            }
            (Op::Add, [a, b]) => (0, a.length.saturating_add(b.length)),
            (Op::Choose | Op::OrValue | Op::OrOptional, [.., a, b]) => (0, a.length.max(b.length)),
            (Op::Dyn | Op::Of | Op::OfNonZero | Op::Value, [inner])
            | (Op::Bind | Op::OptMap | Op::OptFlatMap, [_, inner]) => (0, inner.length),
            (Op::Matches, [text, pattern]) => (text.length.saturating_mul(pattern.length), 0),
            // The search reads each byte once, and compares the whole search string at only a few
            // positions.
            (Op::Contains, [text, _]) => (text.length.saturating_mul(2), 0),
            // These are mostly applied to a short value, such as a team's name, so their cost is
            // ignored.
            (Op::LowerAscii | Op::UpperAscii | Op::Trim | Op::Replace, [text, ..]) => {
                (0, text.length)
            }
            (Op::Split | Op::Substring | Op::IndexOf | Op::LastIndexOf, [text, ..]) => {
                (text.length.saturating_mul(TEXT_STEPS), USUAL_LENGTH)
            }
            _ => (0, USUAL_LENGTH),
        };
        Self { steps: steps.saturating_add(NODE_STEPS + sum(operands)), length }
    }
}
