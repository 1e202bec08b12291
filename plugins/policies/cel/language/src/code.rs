//! The format of a compiled CEL expression: a tree of nodes in one block of bytes, which the
//! evaluator reads in place. The code is never stored on disk, so the format can change freely.
//!
//! A node consists of:
//!
//! - one byte for its operation ([`Op`])
//! - two [`Word`]s for the start and the end of its source text, which error messages quote
//! - a `Word` for the length of its payload
//! - the payload, which is a literal value, the number of a variable, or the offsets of the node's
//!   operands
//!
//! Operands come before their node, and the block ends with the offset of the root.

use std::ops::Range;

use crate::op::Op;
use crate::types::Kind;
use crate::value::Value;

/// A 16-bit number in little-endian order. It is kept as bytes, so that it needs no alignment.
pub(crate) type Word = [u8; 2];
const HEADER_BYTES: usize = 7;

/// Converts a number to a [`Word`]. The compiler's size limits keep every number below 65,536.
pub(crate) fn word(number: usize) -> Word {
    (number as u16).to_le_bytes()
}

pub(crate) fn number(word: Word) -> usize {
    u16::from_le_bytes(word).into()
}

/// Appends a node and returns its offset.
pub(crate) fn write(code: &mut Vec<u8>, op: Op, span: &Range<usize>, payload: &[u8]) -> Word {
    let offset = word(code.len());
    code.push(op as u8);
    code.extend_from_slice([word(span.start), word(span.end), word(payload.len())].as_flattened());
    code.extend_from_slice(payload);
    offset
}

/// The operation and the payload of a node.
#[inline(always)]
pub(crate) fn read(code: &[u8], node: Word) -> (Op, &[u8]) {
    let (&[op, .., low, high], rest) =
        code[number(node)..].split_first_chunk::<HEADER_BYTES>().expect("a node");
    (Op::ALL[usize::from(op)], &rest[..number([low, high])])
}

/// The byte range of a node's text in the source.
pub(crate) fn span(code: &[u8], node: Word) -> Range<usize> {
    let words = code[number(node) + 1..].as_chunks().0;
    number(words[0])..number(words[1])
}

/// The payload of a literal: one byte for its kind, and then its content. Returns `None` for lists,
/// maps and optional values, which cannot be literals.
pub(crate) fn encode(value: &Value) -> Option<Vec<u8>> {
    let content: &[u8] = match *value {
        Value::Null | Value::String(_) | Value::Bytes(_) => value.bytes(),
        Value::Bool(truth) => &[truth.into()],
        Value::Int(number) | Value::Duration(number) => &number.to_le_bytes(),
        Value::Uint(number) => &number.to_le_bytes(),
        Value::Double(number) => &number.to_le_bytes(),
        Value::Timestamp(seconds, nanos) => &[seconds, nanos.into()].map(i64::to_le_bytes).concat(),
        Value::Type(kind) => &[kind as u8],
        Value::List(_) | Value::Map(_) | Value::Optional(_) => return None,
    };
    Some([&[value.kind() as u8], content].concat())
}

pub(crate) fn decode(payload: &[u8]) -> Value<'_> {
    let content = &payload[1..];
    let numbers = content.as_chunks().0;
    match Kind::OF_VALUES[usize::from(payload[0])] {
        Kind::Bool => Value::Bool(content[0] != 0),
        Kind::Int => Value::Int(i64::from_le_bytes(numbers[0])),
        Kind::Uint => Value::Uint(u64::from_le_bytes(numbers[0])),
        Kind::Double => Value::Double(f64::from_le_bytes(numbers[0])),
        Kind::String => Value::String(str::from_utf8(content).unwrap_or_default()),
        Kind::Bytes => Value::Bytes(content),
        Kind::Duration => Value::Duration(i64::from_le_bytes(numbers[0])),
        Kind::Timestamp => {
            let nanos = i64::from_le_bytes(numbers[1]) as u32;
            Value::Timestamp(i64::from_le_bytes(numbers[0]), nanos)
        }
        Kind::Type => Value::Type(Kind::OF_VALUES[usize::from(content[0])]),
        Kind::Null | Kind::List | Kind::Map | Kind::Optional | Kind::Dyn => Value::Null,
    }
}
