//! The methods of CEL's strings, such as `contains`, `split` and `substring`. Positions in CEL
//! count characters, and not bytes.
//!
//! Each method charges its cost to the [`Meter`], in steps. New strings are leaked, because all
//! memory is discarded after the call.

use crate::meter::{ELEMENT_STEPS, Fault, Meter, NODE_STEPS};
use crate::op::Op;
use crate::value::Value::{self, Bool, Int, List, String};
use crate::value::WRONG_TYPE;

/// The cost of one byte of a text that is searched or decoded.
pub(crate) const TEXT_STEPS: usize = 4;
/// The cost of one byte of the string that is searched for.
const NEEDLE_STEPS: usize = 12;
const NO_POSITION: Fault = "the position is outside of the text";

pub(crate) fn apply<'a>(
    op: Op,
    arguments: &[Value<'a>],
    meter: &mut Meter,
) -> Result<Value<'a>, Fault> {
    match (op, arguments) {
        (Op::StartsWith | Op::EndsWith, [String(text), String(part)]) => {
            meter.charge(part.len())?;
            Ok(Bool(if op == Op::StartsWith {
                text.starts_with(part)
            } else {
                text.ends_with(part)
            }))
        }
        (Op::Contains, [String(text), String(part)]) => Ok(Bool(contains(text, part, meter)?)),
        (Op::LowerAscii | Op::UpperAscii, [String(text)]) => {
            meter.charge(NODE_STEPS + text.len())?;
            let is_lower = op == Op::LowerAscii;
            Ok(String(
                if is_lower { text.to_ascii_lowercase() } else { text.to_ascii_uppercase() }.leak(),
            ))
        }
        (Op::Join, [List(parts)]) => join(parts, "", meter),
        (Op::Join, [List(parts), String(separator)]) => join(parts, separator, meter),
        (_, [String(text), rest @ ..]) => {
            let needle = rest.first().map_or(0, |needle| needle.bytes().len());
            meter.charge(NODE_STEPS + text.len() * TEXT_STEPS + needle * NEEDLE_STEPS)?;
            scan(op, text, rest, meter)
        }
        _ => Err(WRONG_TYPE),
    }
}

/// The methods that may read the whole text. The caller has charged for that.
fn scan<'a>(
    op: Op,
    text: &'a str,
    arguments: &[Value<'a>],
    meter: &mut Meter,
) -> Result<Value<'a>, Fault> {
    Ok(match (op, arguments) {
        (Op::Trim, []) => String(text.trim()),
        (Op::Split, [String(""), count @ ..]) => {
            // Rust also finds the empty separator at both ends, and CEL does not.
            let mut parts = split(text, "", limit(count)?.saturating_add(1), meter)?;
            parts.remove(0);
            parts.retain(|part| !part.bytes().is_empty());
            List(parts.leak())
        }
        (Op::Split, [String(separator), count @ ..]) => {
            List(split(text, separator, limit(count)?, meter)?.leak())
        }
        (Op::Replace, [String(old), String(new), count @ ..]) => {
            let parts = split(text, old, limit(count)?.saturating_add(1), meter)?;
            join(&parts, new, meter)?
        }
        (Op::Substring, [Int(start)]) => String(&text[offset(text, *start)?..]),
        (Op::Substring, [Int(start), Int(end)]) => {
            String(text.get(offset(text, *start)?..offset(text, *end)?).ok_or(NO_POSITION)?)
        }
        (Op::IndexOf, [String(part)]) => Int(index_of(text, part, 0)?),
        (Op::IndexOf, [String(part), Int(start)]) => Int(index_of(text, part, *start)?),
        (Op::LastIndexOf, [String(part)]) => Int(last_index_of(text, part, text.len())),
        (Op::LastIndexOf, [String(part), Int(latest)]) => {
            Int(last_index_of(text, part, offset(text, *latest)?))
        }
        _ => return Err(WRONG_TYPE),
    })
}

/// A simple search that charges only for the comparisons that it really makes.
///
/// The standard library's search cannot be metered from within, so it would have to be charged for
/// its worst case. A rule could then not even search a long text for a few words.
fn contains(text: &str, part: &str, meter: &mut Meter) -> Result<bool, Fault> {
    meter.charge(NODE_STEPS + text.len())?;
    let (Some(first), Some(last)) = (part.bytes().next(), part.bytes().next_back()) else {
        return Ok(true);
    };
    let mut rest = text.as_bytes();
    while let Some(start) = rest.iter().position(|byte| *byte == first) {
        rest = &rest[start..];
        meter.charge(TEXT_STEPS)?;
        if rest.get(part.len() - 1) == Some(&last) {
            meter.charge(TEXT_STEPS + part.len())?;
            if rest.starts_with(part.as_bytes()) {
                return Ok(true);
            }
        }
        rest = &rest[1..];
    }
    Ok(false)
}

/// Reads the optional count of `split` or `replace`. An absent or negative count means no limit.
fn limit(count: &[Value]) -> Result<usize, Fault> {
    match count {
        [] => Ok(usize::MAX),
        [Int(count)] => Ok(usize::try_from(*count).unwrap_or(usize::MAX)),
        _ => Err(WRONG_TYPE),
    }
}

fn split<'a>(
    text: &'a str,
    separator: &str,
    limit: usize,
    meter: &mut Meter,
) -> Result<Vec<Value<'a>>, Fault> {
    let mut parts = Vec::new();
    for part in text.splitn(limit, separator) {
        meter.charge(2 * ELEMENT_STEPS)?;
        parts.push(String(part));
    }
    Ok(parts)
}

fn join<'a>(parts: &[Value], separator: &str, meter: &mut Meter) -> Result<Value<'a>, Fault> {
    let mut texts = Vec::new();
    for part in parts {
        let String(text) = part else { return Err(WRONG_TYPE) };
        meter.charge(ELEMENT_STEPS + text.len() + separator.len())?;
        texts.push(*text);
    }
    Ok(String(texts.join(separator).leak()))
}

fn index_of(text: &str, part: &str, start: i64) -> Result<i64, Fault> {
    let rest = &text[offset(text, start)?..];
    Ok(rest.find(part).map_or(-1, |found| start + rest[..found].chars().count() as i64))
}

/// The position of the last occurrence of `part` that begins at or before the byte offset `latest`,
/// or -1 if there is none.
fn last_index_of(text: &str, part: &str, latest: usize) -> i64 {
    let searched = &text[..text.floor_char_boundary(latest + part.len())];
    searched.rfind(part).map_or(-1, |found| text[..found].chars().count() as i64)
}

/// Converts a position in characters to an offset in bytes. The end of the text is a valid
/// position.
fn offset(text: &str, position: i64) -> Result<usize, Fault> {
    let mut offsets = text.char_indices().map(|(offset, _)| offset).chain([text.len()]);
    usize::try_from(position).ok().and_then(|position| offsets.nth(position)).ok_or(NO_POSITION)
}
