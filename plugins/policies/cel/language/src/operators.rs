//! The CEL operations that need the values of all their operands: comparisons, arithmetic, indexing
//! and function calls. Operations that may skip an operand, such as `&&`, are in `evaluator.rs`.
//!
//! Work that depends on the size of a value is charged to the [`Meter`]. New strings and lists are
//! leaked, because all memory is discarded after the call.

use std::cmp::Ordering;

use crate::meter::{ELEMENT_STEPS, Fault, Meter};
use crate::op::Op;
use crate::value::Value::{
    self, Bool, Bytes, Double, Duration, Int, List, Map, String, Timestamp, Uint,
};
use crate::value::{OUT_OF_RANGE, WRONG_TYPE};
use crate::{conversions, optionals, regex, strings, time};

/// Applies an operation to its arguments, or passes it on to the module for its group. It is never
/// inlined, so that the recursive evaluator keeps a small stack frame.
#[inline(never)]
pub(crate) fn apply<'a>(
    op: Op,
    arguments: &[Value<'a>],
    meter: &mut Meter,
) -> Result<Value<'a>, Fault> {
    Ok(match (op, arguments) {
        (Op::Select | Op::Index, [Map(map), key]) => {
            *key.look_up(map, meter)?.ok_or("no such key")?
        }
        (Op::Index, [list @ List(_), index]) => {
            *optionals::find(list, index, meter)?.ok_or("no such index")?
        }
        (Op::Has, [Map(map), key]) | (Op::In, [key, Map(map)]) => {
            Bool(key.look_up(map, meter)?.is_some())
        }
        (Op::In, [wanted, List(list)]) => {
            for element in *list {
                if wanted.equals(element, meter)? {
                    return Ok(Bool(true));
                }
            }
            Bool(false)
        }
        (Op::Not, [Bool(truth)]) => Bool(!truth),
        (Op::Negate, [Int(number)]) => Int(number.checked_neg().ok_or(OUT_OF_RANGE)?),
        (Op::Negate, [Double(number)]) => Double(-number),
        (Op::Equal, [a, b]) => Bool(a.equals(b, meter)?),
        (Op::Unequal, [a, b]) => Bool(!a.equals(b, meter)?),
        (Op::Less | Op::AtMost | Op::Greater | Op::AtLeast, [a, b]) => {
            meter.charge(a.bytes().len().min(b.bytes().len()))?;
            Bool(a.compare(b)?.is_some_and(|order| match order {
                Ordering::Less => matches!(op, Op::Less | Op::AtMost),
                Ordering::Equal => matches!(op, Op::AtMost | Op::AtLeast),
                Ordering::Greater => matches!(op, Op::Greater | Op::AtLeast),
            }))
        }
        (Op::Add | Op::Subtract | Op::Multiply | Op::Divide | Op::Remainder, [a, b]) => {
            arithmetic(op, *a, *b, meter)?
        }
        (Op::Size, [String(text)]) => {
            meter.charge(text.len())?;
            Int(text.chars().count() as i64)
        }
        (Op::Size, [Bytes(bytes)]) => Int(bytes.len() as i64),
        (Op::Size, [List(list)]) => Int(list.len() as i64),
        (Op::Size, [Map(map)]) => Int(map.len() as i64),
        (Op::Matches, [String(text), Bytes(pattern)]) => Bool(regex::search(pattern, text, meter)?),
        (_, [value]) if op.is_conversion() => conversions::convert(op, *value, meter)?,
        _ if op.is_string_method() => strings::apply(op, arguments, meter)?,
        _ if op.is_time_accessor() => Int(time::access(op, arguments, meter)?),
        _ => optionals::apply(op, arguments, meter)?,
    })
}

/// Builds the value of a map literal, after checking that its keys have valid types and are
/// distinct.
pub(crate) fn map<'a>(
    entries: &'a [[Value<'a>; 2]],
    meter: &mut Meter,
) -> Result<Value<'a>, Fault> {
    for (index, [key, _]) in entries.iter().enumerate() {
        if !key.kind().is_key() {
            return Err(WRONG_TYPE);
        }
        if key.look_up(&entries[..index], meter)?.is_some() {
            return Err("a key is repeated");
        }
    }
    Ok(Map(entries))
}

fn arithmetic<'a>(
    op: Op,
    a: Value<'a>,
    b: Value<'a>,
    meter: &mut Meter,
) -> Result<Value<'a>, Fault> {
    meter.charge(2 * ELEMENT_STEPS + a.bytes().len() + b.bytes().len())?;
    Ok(match (op, a, b) {
        // The quotient would overflow, and CEL treats the remainder as an overflow too.
        (Op::Remainder, Int(i64::MIN), Int(-1)) => return Err(OUT_OF_RANGE),
        (_, Int(a), Int(b)) => Int(exact(op, a.into(), b.into())?),
        (_, Uint(a), Uint(b)) => Uint(exact(op, a.into(), b.into())?),
        (Op::Add, Double(a), Double(b)) => Double(a + b),
        (Op::Subtract, Double(a), Double(b)) => Double(a - b),
        (Op::Multiply, Double(a), Double(b)) => Double(a * b),
        (Op::Divide, Double(a), Double(b)) => Double(a / b),
        (Op::Add, String(a), String(b)) => String([a, b].concat().leak()),
        (Op::Add, Bytes(a), Bytes(b)) => Bytes([a, b].concat().leak()),
        (Op::Add, List(a), List(b)) => {
            meter.charge((a.len() + b.len()) * ELEMENT_STEPS)?;
            List([a, b].concat().leak())
        }
        (Op::Add | Op::Subtract, Duration(a), Duration(b)) => {
            Duration(exact(op, a.into(), b.into())?)
        }
        (Op::Add | Op::Subtract, Timestamp(seconds, nanos), Duration(span))
        | (Op::Add, Duration(span), Timestamp(seconds, nanos)) => {
            let seconds = exact(op, seconds.into(), (span / time::SECOND).into())?;
            time::timestamp(seconds, exact(op, nanos.into(), (span % time::SECOND).into())?)?
        }
        (Op::Subtract, Timestamp(a, a_nanos), Timestamp(b, b_nanos)) => {
            let whole = i128::from(a - b) * i128::from(time::SECOND);
            Duration(exact(op, whole + i128::from(a_nanos), b_nanos.into())?)
        }
        _ => return Err(WRONG_TYPE),
    })
}

/// Integer arithmetic that fails if the result does not fit into `T`. It computes with 128 bits, so
/// that one range check at the end serves ints, uints and times.
fn exact<T: TryFrom<i128>>(op: Op, a: i128, b: i128) -> Result<T, Fault> {
    let result = match op {
        Op::Add => a + b,
        Op::Subtract => a - b,
        Op::Multiply => a.saturating_mul(b),
        _ if b == 0 => return Err("division by zero"),
        Op::Divide => a / b,
        _ => a % b,
    };
    result.try_into().map_err(|_| OUT_OF_RANGE)
}
