//! CEL's optional values, which have either a content or none. For example, `metadata.?ticket` has
//! none if the key is absent, where `metadata.ticket` would be an error.
//!
//! Methods such as `orValue`, which evaluate their argument only if it is needed, are in
//! `evaluator.rs`.

use crate::meter::{ELEMENT_STEPS, Fault, Meter};
use crate::op::Op;
use crate::value::Value::{self, Bool, List, Map, Optional};
use crate::value::WRONG_TYPE;

pub(crate) fn apply<'a>(
    op: Op,
    arguments: &[Value<'a>],
    meter: &mut Meter,
) -> Result<Value<'a>, Fault> {
    Ok(match (op, arguments) {
        // In a path such as `a.?b.c`, every access after the first optional one is optional too.
        (_, [Optional(None), _]) if op.is_access() => Optional(None),
        (_, [Optional(Some(inner)), key]) if op.is_access() => Optional(find(inner, key, meter)?),
        (Op::SelectOptional | Op::IndexOptional, [range, key]) => {
            Optional(find(range, key, meter)?)
        }
        (Op::Has, [Optional(None), _]) => Bool(false),
        (Op::Has, [Optional(Some(inner)), key]) => Bool(find(inner, key, meter)?.is_some()),
        (Op::None, []) => Optional(None),
        (Op::OfNonZero, [value]) if is_zero(value) => Optional(None),
        (Op::Of | Op::OfNonZero, [value]) => of(*value),
        (Op::HasValue, [Optional(content)]) => Bool(content.is_some()),
        (Op::Value, [Optional(content)]) => *content.ok_or("there is no value")?,
        (Op::First, [List(list)]) => Optional(list.first()),
        (Op::Last, [List(list)]) => Optional(list.last()),
        (Op::Unwrap | Op::UnwrapOpt, [List(list)]) => unwrap(list, meter)?,
        _ => return Err(WRONG_TYPE),
    })
}

/// Wraps a value as an optional. The box is leaked, because all memory is discarded after the call.
pub(crate) fn of(value: Value<'_>) -> Value<'_> {
    Optional(Some(Box::leak(Box::new(value))))
}

/// The value of `key` in a map, or the element at the index `key` in a list. A negative or
/// fractional index finds nothing.
pub(crate) fn find<'a>(
    range: &Value<'a>,
    key: &Value<'a>,
    meter: &mut Meter,
) -> Result<Option<&'a Value<'a>>, Fault> {
    match range {
        Map(map) => key.look_up(map, meter),
        List(list) => {
            let index = key.as_double()?;
            let is_whole = index as usize as f64 == index;
            Ok(if is_whole { list.get(index as usize) } else { None })
        }
        _ => Err(WRONG_TYPE),
    }
}

/// Whether `optional.ofNonZeroValue` treats the value as absent.
fn is_zero(value: &Value<'_>) -> bool {
    /// The zero of timestamps is the start of the year 1, as in the implementation that Kubernetes
    /// uses.
    const FIRST_SECOND: i64 = *crate::time::TIMESTAMPS.start();
    matches!(
        value,
        Value::Null
            | Bool(false)
            | Value::Int(0)
            | Value::Uint(0)
            | Value::Double(0.0)
            | Value::String("")
            | Value::Bytes([])
            | Value::Duration(0)
            | Value::Timestamp(FIRST_SECOND, 0)
            | List([])
            | Map([])
    )
}

/// The contents of a list of optional values, without those that have none.
fn unwrap<'a>(list: &[Value<'a>], meter: &mut Meter) -> Result<Value<'a>, Fault> {
    meter.charge(list.len() * ELEMENT_STEPS)?;
    let mut contents = Vec::new();
    for element in list {
        let Optional(content) = element else { return Err(WRONG_TYPE) };
        contents.extend(content.copied());
    }
    Ok(List(contents.leak()))
}
