//! CEL's type conversions: `int()`, `string()` and the other functions that are named after a type.
//!
//! Each conversion first charges its cost to the [`Meter`], in steps. New strings are leaked,
//! because all memory is discarded after the call.

use crate::meter::{Fault, Meter};
use crate::op::Op;
use crate::time;
use crate::value::Value::{self, Bool, Bytes, Double, Duration, Int, String, Timestamp, Uint};
use crate::value::{OUT_OF_RANGE, WRONG_TYPE};

/// The cost of parsing one byte of a number.
const DIGIT_STEPS: usize = 6;
/// The cost of parsing one byte of a duration or a timestamp.
const TIME_DIGIT_STEPS: usize = 25;
/// The cost of printing a number or a time.
const PRINT_STEPS: usize = 300;
/// The cost of printing a double in the worst case, in which the standard library falls back to
/// big-number arithmetic.
const BIG_PRINT_STEPS: usize = 5_000;
/// The cost of parsing a double in the worst case, which needs big-number arithmetic too.
const BIG_PARSE_STEPS: usize = 40_000;
/// A double with up to this many digits is not charged for that worst case.
const QUICK_DIGITS_MAX: usize = 19;

pub(crate) fn convert<'a>(op: Op, value: Value<'a>, meter: &mut Meter) -> Result<Value<'a>, Fault> {
    meter.charge(match (op, value) {
        (Op::String, Double(_)) => BIG_PRINT_STEPS,
        (Op::String, Int(_) | Uint(_) | Duration(_) | Timestamp(..)) => PRINT_STEPS,
        (Op::Duration | Op::Timestamp, _) => value.bytes().len() * TIME_DIGIT_STEPS,
        _ => value.bytes().len() * DIGIT_STEPS,
    })?;
    Ok(match (op, value) {
        (Op::Dyn, _)
        | (Op::Bool, Bool(_))
        | (Op::Int, Int(_))
        | (Op::Uint, Uint(_))
        | (Op::String, String(_))
        | (Op::Duration, Duration(_))
        | (Op::Timestamp, Timestamp(..)) => value,
        (Op::Type, _) => Value::Type(value.kind()),
        (Op::Bool, String("1" | "t" | "T" | "true" | "True" | "TRUE")) => Bool(true),
        (Op::Bool, String("0" | "f" | "F" | "false" | "False" | "FALSE")) => Bool(false),
        (Op::Bool, String(_)) => return Err("the text is neither true nor false"),
        (Op::Int, Uint(number)) => Int(number.try_into().map_err(|_| OUT_OF_RANGE)?),
        (Op::Int, Double(number)) if number.abs() < i64::MAX as f64 => Int(number as i64),
        (Op::Int, String(text)) => {
            Int(text.parse().map_err(|_| "the text is not a whole number of 64 bits")?)
        }
        (Op::Int, Timestamp(seconds, _)) => Int(seconds),
        (Op::Uint, Int(number)) => Uint(number.try_into().map_err(|_| OUT_OF_RANGE)?),
        (Op::Uint, Double(number)) if (0.0..u64::MAX as f64).contains(&number) => {
            Uint(number as u64)
        }
        (Op::Uint, String(text)) => {
            Uint(text.parse().map_err(|_| "the text is not an unsigned number of 64 bits")?)
        }
        (Op::Int | Op::Uint, Double(_)) => return Err(OUT_OF_RANGE),
        (Op::Double, String(text)) => Double(parse_double(text, meter)?),
        (Op::Double, _) => Double(value.as_double()?),
        (Op::String, Bool(truth)) => String(if truth { "true" } else { "false" }),
        (Op::String, Int(number)) => String(number.to_string().leak()),
        (Op::String, Uint(number)) => String(number.to_string().leak()),
        (Op::String, Double(number)) => String(number.to_string().leak()),
        (Op::String, Bytes(bytes)) => {
            String(str::from_utf8(bytes).map_err(|_| "the bytes are not UTF-8")?)
        }
        (Op::String, Duration(nanos)) => String(time::print_duration(nanos).leak()),
        (Op::String, Timestamp(seconds, nanos)) => {
            String(time::print_timestamp(seconds, nanos).leak())
        }
        (Op::Bytes, String(_) | Bytes(_)) => Bytes(value.bytes()),
        (Op::Duration, String(text)) => {
            let fault = "the text is not a duration such as 1h30m or 500ms, of at most 292 years";
            Duration(time::parse_duration(text).ok_or(fault)?)
        }
        (Op::Timestamp, String(text)) => time::parse_timestamp(text)
            .ok_or("the text is not a time such as 2026-12-24T18:00:00+01:00")?,
        (Op::Timestamp, Int(seconds)) => time::timestamp(seconds, 0)?,
        _ => return Err(WRONG_TYPE),
    })
}

/// Parses a finite double. `NaN` and `inf` are refused: every comparison with NaN is false, so a
/// client could pass a rule such as `!(double(metadata.amount) > 100.0)` with it.
pub(crate) fn parse_double(text: &str, meter: &mut Meter) -> Result<f64, Fault> {
    let digits = text.bytes().filter(u8::is_ascii_digit).count();
    if digits > QUICK_DIGITS_MAX {
        meter.charge(BIG_PARSE_STEPS)?;
    }
    text.parse().ok().filter(|number: &f64| number.is_finite()).ok_or("the text is not a number")
}
