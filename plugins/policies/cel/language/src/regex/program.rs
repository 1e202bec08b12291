//! A regular expression as a *program*: a nondeterministic automaton, built by Thompson's
//! construction.
//!
//! A program is a list of instructions, and a *state* is the index of an instruction. A `TAKE`
//! instruction consumes one character of a *class* (a set of characters). The others fork or test
//! the position, and consume nothing. A search follows all paths at once, and the pattern matches
//! when a path runs past the last instruction.
//!
//! An encoded program consists of the number of instructions, the instructions, and the ranges of
//! all classes. Jumps are relative, so that the compiler can repeat a part by copying it.

use crate::code;
use crate::meter::{Fault, Meter};

/// One byte for the instruction's kind, and two signed 16-bit arguments.
pub(super) type Instruction = [u8; 5];
/// The first and the last code point of a range, each in little-endian bytes.
pub(super) type Range = [[u8; 4]; 2];

/// Consumes one character of a class. The arguments are the index of the class's first range, and
/// the number of its ranges.
pub(super) const TAKE: u8 = 0;
/// Continues at two instructions. The arguments are their distances from this instruction.
pub(super) const FORK: u8 = 1;
/// Matches only at the start of the text.
pub(super) const START: u8 = 2;
/// Matches only at the end of the text.
pub(super) const END: u8 = 3;
/// `\b` with the argument 1, and `\B` with 0.
pub(super) const BOUNDARY: u8 = 4;

/// The characters of `\w`.
pub(super) const WORD: &[(char, char)] = &[('0', '9'), ('A', 'Z'), ('_', '_'), ('a', 'z')];
/// The cost, in the meter's steps, of following one instruction at one position of the text.
pub(super) const STATE_STEPS: usize = 8;

/// Builds an instruction. The limits on a pattern's size keep each argument within 16 bits.
pub(super) fn encode(kind: u8, first: i32, second: i32) -> Instruction {
    let [first, second] = [first, second].map(|argument| (argument as i16).to_le_bytes());
    [kind, first[0], first[1], second[0], second[1]]
}

#[inline(always)]
fn decode(&[kind, a, b, c, d]: &Instruction) -> (u8, i16, i16) {
    (kind, i16::from_le_bytes([a, b]), i16::from_le_bytes([c, d]))
}

pub(super) fn contains(class: &[Range], character: u32) -> bool {
    class.iter().any(|range| {
        let [low, high] = range.map(u32::from_le_bytes);
        (low..=high).contains(&character)
    })
}

/// What is on one side of a position in the text: the text's start or end, a word character, or
/// another character. `^`, `$` and `\b` test the two sides.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Side {
    Edge,
    Word,
    Other,
}

impl Side {
    pub(super) fn of(character: u32) -> Self {
        let is_word = matches!(u8::try_from(character), Ok(byte) if byte.is_ascii_alphanumeric() || byte == b'_');
        if is_word { Self::Word } else { Self::Other }
    }
}

#[derive(Clone, Copy)]
pub(super) struct Program<'a> {
    pub(super) instructions: &'a [Instruction],
    ranges: &'a [Range],
}

impl<'a> Program<'a> {
    pub(super) fn write(instructions: &[Instruction], ranges: &[Range]) -> Vec<u8> {
        let count = code::word(instructions.len());
        [&count, instructions.as_flattened(), ranges.as_flattened().as_flattened()].concat()
    }

    pub(super) fn read(bytes: &'a [u8]) -> Self {
        let (count, rest) = bytes.split_first_chunk().expect("a program");
        let (instructions, ranges) = rest.split_at(code::number(*count) * size_of::<Instruction>());
        let ranges = ranges.as_chunks().0.as_chunks().0;
        Self { instructions: instructions.as_chunks().0, ranges }
    }

    /// Whether a match can begin only at the start of the text.
    pub(super) fn is_anchored(&self) -> bool {
        matches!(self.instructions.first(), Some([START, ..]))
    }

    pub(super) fn has_boundary(&self) -> bool {
        self.instructions.iter().any(|instruction| instruction[0] == BOUNDARY)
    }

    /// For each state in the optional part of a repetition of one character, such as `.{0,20}`, the
    /// state at which that part ends. Other states have `None`.
    ///
    /// Of two states with the same end, the earlier has more repetitions left, so it matches
    /// everything that the later does. The builder of lookup tables uses this to drop the later.
    pub(super) fn tails(&self) -> Vec<Option<usize>> {
        let mut tails = vec![None; self.instructions.len() + 1];
        for (state, pair) in self.instructions.windows(2).enumerate().rev() {
            let ((FORK, 1, distance @ 2..), [TAKE, ..]) = (decode(&pair[0]), pair[1]) else {
                continue;
            };
            let end = state + distance as usize;
            let goes_on = tails[state + 2] == Some(end) && self.instructions[state + 3] == pair[1];
            tails[state] = (end == state + 2 || goes_on).then_some(end);
        }
        tails
    }

    /// The characters that an instruction consumes. The result is empty unless it is a `TAKE`.
    pub(super) fn class(&self, state: usize) -> &'a [Range] {
        match decode(&self.instructions[state]) {
            (TAKE, first, count) => &self.ranges[first as usize..][..count as usize],
            _ => &[],
        }
    }
}

/// Follows the instructions that consume no character, to find the `TAKE` instructions that can
/// come next. This is known as the epsilon closure.
pub(super) struct Follower<'a> {
    program: Program<'a>,
    /// For each instruction, the number of the last call of `follow` that reached it. This marks
    /// the visited instructions without clearing a set for each call.
    reached_in: Vec<u32>,
    calls: u32,
    pending: Vec<usize>,
    /// The `TAKE` instructions that the last call of `follow` has reached.
    pub(super) takers: Vec<usize>,
}

impl<'a> Follower<'a> {
    pub(super) fn new(program: Program<'a>) -> Self {
        let reached_in = vec![0; program.instructions.len()];
        Self { program, reached_in, calls: 0, pending: Vec::new(), takers: Vec::new() }
    }

    /// Follows all paths from `states`, and from the first instruction, because a match may begin
    /// at any position. `before` and `after` describe the position. Returns whether a path reaches
    /// the end of the program, which is a match.
    pub(super) fn follow(
        &mut self,
        states: &[usize],
        [before, after]: [Side; 2],
        meter: &mut Meter,
    ) -> Result<bool, Fault> {
        self.calls += 1;
        self.takers.clear();
        self.pending.clear();
        self.pending.push(0);
        self.pending.extend_from_slice(states);
        let is_boundary = (before == Side::Word) != (after == Side::Word);
        while let Some(state) = self.pending.pop() {
            meter.charge(STATE_STEPS)?;
            let Some(instruction) = self.program.instructions.get(state) else { return Ok(true) };
            if std::mem::replace(&mut self.reached_in[state], self.calls) == self.calls {
                continue;
            }
            match decode(instruction) {
                (TAKE, ..) => self.takers.push(state),
                (FORK, one, other) => {
                    self.pending.push(state.wrapping_add_signed(one.into()));
                    self.pending.push(state.wrapping_add_signed(other.into()));
                }
                (START, ..) if before == Side::Edge => self.pending.push(state + 1),
                (END, ..) if after == Side::Edge => self.pending.push(state + 1),
                (BOUNDARY, wanted, _) if wanted == i16::from(is_boundary) => {
                    self.pending.push(state + 1);
                }
                _ => {}
            }
        }
        Ok(false)
    }
}
