//! Reduces the alphabet of a regular expression, so that its lookup table needs few columns.
//!
//! All characters that a pattern cannot tell apart get the same *symbol*, a small number, and the
//! table has one column for each symbol. For example, `[a-z]+\d` has three symbols: lower-case
//! letters, digits, and everything else. A *class* is the set of characters that one instruction of
//! the pattern accepts. A *span* is a range of code points within which no class begins or ends, so
//! all its characters have one symbol.
//!
//! An encoded alphabet consists of the symbols of the 128 ASCII characters, the number of spans
//! above ASCII in two bytes, and those *wide* spans. Each has its first code point in three bytes,
//! and then its symbol.

use super::program::{Program, Range, Side, WORD, contains};
use crate::code;
use crate::meter::{ELEMENT_STEPS, Meter};

const ASCII_END: u32 = 128;

pub(super) struct Alphabet {
    /// The encoded alphabet, which [`Symbols`] reads.
    pub(super) bytes: Vec<u8>,
    /// For each symbol, whether it is a word character for `\b`. If the pattern has no `\b` or
    /// `\B`, all symbols are [`Side::Other`].
    pub(super) sides: Vec<Side>,
    /// For each instruction of the pattern, the symbols that it accepts.
    pub(super) taken: Vec<&'static [u8]>,
}

/// Computes a pattern's alphabet. Returns `None` if that exceeds the meter's limit, or if there are
/// more than 256 symbols.
pub(super) fn build(program: Program<'_>, meter: &mut Meter) -> Option<Alphabet> {
    let (classes, class_of_state) = distinct_classes(program, meter)?;
    let has_boundary = program.has_boundary();
    let ranges: usize = classes.iter().map(|class| class.len()).sum();
    // A symbol is defined by its `Side` (word character or not), and by which of the classes
    // contain it.
    let mut symbols: Vec<(Side, Vec<bool>)> = Vec::new();
    let mut spans = Vec::new();
    for start in span_starts(&classes) {
        meter.charge(ELEMENT_STEPS * (ranges + symbols.len())).ok()?;
        let side = if has_boundary { Side::of(start) } else { Side::Other };
        let symbol = (side, classes.iter().map(|class| contains(class, start)).collect());
        spans.push((start, u8::try_from(index_in(&mut symbols, symbol)).ok()?));
    }
    let symbols_in = |class: usize| -> &'static [u8] {
        let numbered = symbols.iter().zip(0..=u8::MAX);
        Vec::from_iter(numbered.filter(|((_, has), _)| has[class]).map(|(_, symbol)| symbol)).leak()
    };
    let of_class: Vec<_> = (0..classes.len()).map(symbols_in).collect();
    Some(Alphabet {
        bytes: write(&spans),
        sides: symbols.iter().map(|(side, _)| *side).collect(),
        taken: class_of_state.iter().map(|class| of_class[*class]).collect(),
    })
}

/// The distinct classes of a program, and for each instruction the index of its class among them.
fn distinct_classes<'a>(
    program: Program<'a>,
    meter: &mut Meter,
) -> Option<(Vec<&'a [Range]>, Vec<usize>)> {
    let mut classes = Vec::new();
    let mut class_of_state = Vec::new();
    for state in 0..program.instructions.len() {
        meter.charge(ELEMENT_STEPS * (1 + classes.len())).ok()?;
        class_of_state.push(index_in(&mut classes, program.class(state)));
    }
    Some((classes, class_of_state))
}

/// The first code point of each span, in ascending order. Spans also begin and end with the word
/// characters and with ASCII.
fn span_starts(classes: &[&[Range]]) -> Vec<u32> {
    let ranges = classes.iter().copied().flatten().map(|range| range.map(u32::from_le_bytes));
    let ranges = ranges.chain(WORD.iter().map(|(low, high)| [*low, *high].map(u32::from)));
    let mut starts = vec![0, ASCII_END];
    for [low, high] in ranges {
        starts.extend([low, high + 1]);
    }
    starts.sort_unstable();
    starts.dedup();
    starts
}

/// The index of `item` in `items`, to which it is added if it is new.
fn index_in<T: PartialEq>(items: &mut Vec<T>, item: T) -> usize {
    items.iter().position(|known| *known == item).unwrap_or_else(|| {
        items.push(item);
        items.len() - 1
    })
}

/// Encodes an alphabet from the first code point and the symbol of each span.
fn write(spans: &[(u32, u8)]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let wide = &spans[spans.partition_point(|(start, _)| *start < ASCII_END)..];
    for (index, (_, symbol)) in spans[..spans.len() - wide.len()].iter().enumerate() {
        let (end, _) = spans[index + 1];
        bytes.resize(end as usize, *symbol);
    }
    bytes.extend(code::word(wide.len()));
    for (start, symbol) in wide {
        let [low, middle, high, _] = start.to_le_bytes();
        bytes.extend([low, middle, high, *symbol]);
    }
    bytes
}

/// A view of an encoded alphabet, which maps characters to symbols.
pub(super) struct Symbols<'a> {
    pub(super) ascii: &'a [u8; ASCII_END as usize],
    wide: &'a [[u8; 4]],
}

impl<'a> Symbols<'a> {
    /// Reads the alphabet at the start of `bytes`, and also returns the bytes after it.
    pub(super) fn read(bytes: &'a [u8]) -> (Self, &'a [u8]) {
        let (ascii, rest) = bytes.split_first_chunk().expect("an alphabet");
        let (count, rest) = rest.split_first_chunk().expect("an alphabet");
        let (wide, rest) = rest.split_at(code::number(*count) * size_of::<[u8; 4]>());
        (Self { ascii, wide: wide.as_chunks().0 }, rest)
    }

    /// The cost of [`Self::of_wide`], which is a binary search.
    pub(super) fn wide_steps(&self) -> usize {
        3 + 2 * self.wide.len().ilog2() as usize
    }

    /// The symbol of a character above ASCII.
    pub(super) fn of_wide(&self, character: char) -> u8 {
        let has_begun = |&[low, middle, high, _]: &[u8; 4]| {
            u32::from_le_bytes([low, middle, high, 0]) <= character.into()
        };
        let [.., symbol] = self.wide[self.wide.partition_point(has_begun) - 1];
        symbol
    }
}
