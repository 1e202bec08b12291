//! Converts a regular expression's *program* (a nondeterministic automaton) into a lookup *table*
//! (a deterministic automaton) by the subset construction, and searches with that table.
//!
//! Each *row* stands for a set of program states that the text so far can lead to. A row has one
//! *cell* for the end of the text, and then one for each *symbol*, which is a group of characters
//! that the pattern cannot tell apart. A cell holds the index of the next row's first cell, or
//! [`MATCHED`] or [`FAILED`]. An encoded table is the alphabet, which maps characters to symbols,
//! followed by the rows.
//!
//! The number of rows can grow exponentially, so building stops when it exceeds a budget, the
//! [`Room`]. The caller then uses the program instead. Costs are in the steps of the [`Meter`].

use std::collections::BTreeMap;

use super::alphabet::{self, Alphabet, Symbols};
use super::program::{Follower, Program, Side};
use crate::code::{self, Word};
use crate::meter::{ELEMENT_STEPS, Fault, Meter, NODE_STEPS};

/// The cost of searching one ASCII character.
pub(super) const CHARACTER_STEPS: usize = 3;
/// The fixed cost of finding or adding the row that a cell leads to. Each state of the row costs
/// more.
const CELL_STEPS: usize = 50;
/// The most rows of a table. It is about twice what the longest counted repetition needs, and stops
/// an exponential growth early.
const ROWS_MAX: usize = 2_048;

const MATCHED: usize = 0xffff;
const FAILED: usize = 0xfffe;

/// What is left of the bytes and the building steps that the tables of all rules share.
pub(crate) struct Room {
    bytes: usize,
    steps: usize,
}

impl Room {
    /// The size of all tables together. It is limited because they are copied for every evaluation.
    /// This is enough for a list of about 50 words.
    pub(crate) const BYTES: usize = 24 << 10;
    /// The steps for building all tables. They take at most a third of the fuel (the budget of
    /// instructions) that the sandbox gives to the policy's `prepare` function, which compiles the
    /// rules.
    const STEPS: usize = 1_800_000;

    pub(crate) fn new(bytes: usize) -> Self {
        Self { bytes, steps: Self::STEPS }
    }
}

/// What identifies a row: the kind of character before the position, and the program states that
/// the text so far has led to, in ascending order.
type Row = (Side, Vec<usize>);

struct Builder<'a> {
    is_anchored: bool,
    follower: Follower<'a>,
    alphabet: &'a Alphabet,
    /// For each state in the optional part of a repetition such as `.{0,20}`, the state at which
    /// that part ends. See [`Program::tails`].
    tails: Vec<Option<usize>>,
    meter: &'a mut Meter,
    /// The rows found so far, in the order in which they are written.
    rows: Vec<Row>,
    /// The index of each row in `rows`.
    numbers: BTreeMap<Row, usize>,
}

/// Builds the encoded table, and deducts its cost from `room`. Returns `None` if it does not fit.
#[inline(never)]
pub(super) fn build(program: Program<'_>, room: &mut Room) -> Option<Vec<u8>> {
    // Use only two thirds of the steps, so that a pattern whose table fails leaves some for the
    // next patterns.
    let mut meter = Meter::of(room.steps * 2 / 3);
    let table = build_within(program, room.bytes, &mut meter);
    room.steps = room.steps.saturating_sub(meter.used());
    room.bytes -= table.as_ref()?.len();
    table
}

fn build_within(program: Program<'_>, bytes_max: usize, meter: &mut Meter) -> Option<Vec<u8>> {
    let alphabet = alphabet::build(program, meter)?;
    let mut builder = Builder {
        is_anchored: program.is_anchored(),
        follower: Follower::new(program),
        alphabet: &alphabet,
        tails: program.tails(),
        meter,
        rows: vec![(Side::Edge, Vec::new())],
        numbers: BTreeMap::new(),
    };
    let mut bytes = alphabet.bytes.clone();
    let mut done = 0;
    while let Some(row) = builder.rows.get_mut(done) {
        let row = (row.0, std::mem::take(&mut row.1));
        bytes.extend_from_slice(builder.cells(&row).ok()?.as_flattened());
        done += 1;
        let needed =
            alphabet.bytes.len() + builder.rows.len() * builder.width() * size_of::<Word>();
        if needed > bytes_max || builder.rows.len() > ROWS_MAX {
            return None;
        }
    }
    Some(bytes)
}

impl Builder<'_> {
    fn width(&self) -> usize {
        1 + self.alphabet.sides.len()
    }

    /// Computes the cells of one row, and adds the new rows that they lead to.
    fn cells(&mut self, (before, states): &Row) -> Result<Vec<Word>, Fault> {
        let mut cells = vec![code::word(MATCHED); self.width()];
        if !self.follower.follow(states, [*before, Side::Edge], self.meter)? {
            cells[0] = code::word(FAILED);
        }
        let sides = &self.alphabet.sides;
        for after in [Side::Word, Side::Other].into_iter().filter(|side| sides.contains(side)) {
            if self.follower.follow(states, [*before, after], self.meter)? {
                continue;
            }
            for (symbol, next) in self.next_states()?.into_iter().enumerate() {
                if sides[symbol] == after {
                    cells[1 + symbol] = code::word(self.cell((after, next))?);
                }
            }
        }
        Ok(cells)
    }

    /// For each symbol, the states that it leads to from the instructions that the follower reached
    /// last.
    fn next_states(&mut self) -> Result<Vec<Vec<usize>>, Fault> {
        let mut next = vec![Vec::new(); self.alphabet.sides.len()];
        self.follower.takers.sort_unstable();
        for state in &self.follower.takers {
            let symbols = self.alphabet.taken[*state];
            self.meter.charge(ELEMENT_STEPS * (1 + symbols.len()))?;
            for symbol in symbols {
                next[usize::from(*symbol)].push(state + 1);
            }
        }
        Ok(next)
    }

    /// The value of a cell that leads to `row`. Adds the row if it is new.
    fn cell(&mut self, mut row: Row) -> Result<usize, Fault> {
        let (_, states) = &mut row;
        self.meter.charge(CELL_STEPS + ELEMENT_STEPS * states.len())?;
        // Within a repetition such as `.{0,20}`, keep only the earliest state, which matches all
        // that the later ones do. Otherwise `a.{0,20}b` would need a row for each combination of
        // distances to an earlier `a`.
        let tails = &self.tails;
        states
            .dedup_by(|later, earlier| tails[*later].is_some() && tails[*later] == tails[*earlier]);
        if states.is_empty() && self.is_anchored {
            return Ok(FAILED);
        }
        let number = *self.numbers.entry(row).or_insert_with_key(|row| {
            self.rows.push(row.clone());
            self.rows.len() - 1
        });
        Ok(number * self.width())
    }
}

pub(super) fn search(table: &[u8], text: &str, meter: &mut Meter) -> Result<bool, Fault> {
    meter.charge(NODE_STEPS)?;
    let (symbols, cells) = Symbols::read(table);
    let cells: &[Word] = cells.as_chunks().0;
    let mut row = 0;
    for character in text.chars() {
        meter.charge(CHARACTER_STEPS)?;
        let symbol = match symbols.ascii.get(character as usize) {
            Some(symbol) => *symbol,
            None => {
                meter.charge(symbols.wide_steps())?;
                symbols.of_wide(character)
            }
        };
        row = code::number(cells[row + 1 + usize::from(symbol)]);
        if row >= FAILED {
            return Ok(row == MATCHED);
        }
    }
    Ok(code::number(cells[row]) == MATCHED)
}
