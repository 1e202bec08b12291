//! The type checker of CEL: which operand types each operation accepts, and which type it gives.
//!
//! Operations on lists, maps and optional values have generic types, and [`result`] has a rule for
//! each. All others are in the table [`overloads`]. The type `dyn` is known only at run time, so it
//! fits anywhere. In this file, a *range* is the list, map or record that an operation reads from.

use crate::mistake::{Mistake, Result, unknown};
use crate::op::Op;
use crate::parser::Expr;
use crate::types::Kind::{
    self, Bool, Bytes, Double, Duration, Dyn, Int, List, Map, String, Timestamp, Uint,
};
use crate::types::Type;

const BOOL: Type = Type::Plain(Bool);
const STRINGS: Type = Type::List(&Type::Plain(String));

/// The result type of an operation whose operands have these types, or an error with advice.
#[inline(never)]
pub(crate) fn check(expr: &Expr, operands: &[Type]) -> Result<Type> {
    if let (Op::Select | Op::SelectOptional, [range, _]) = (expr.op, operands)
        && let Type::Record(fields) = range.content().unwrap_or(*range)
    {
        let name = expr.operands[1].name();
        let Some((_, kind)) = fields.iter().find(|field| field.0 == name) else {
            return Err(unknown(expr.at, "field", name, &mut fields.iter().map(|field| field.0)));
        };
        return Ok(accessed(expr.op, *range, Type::Plain(*kind)));
    }
    result(expr.op, operands).ok_or_else(|| mismatch(expr, operands))
}

/// The result type of reading a field or an element of the type `found`. It is optional if the
/// access is optional, as in `a.?b`, or if `range` is.
fn accessed(op: Op, range: Type, found: Type) -> Type {
    let may_be_absent =
        matches!(op, Op::SelectOptional | Op::IndexOptional) || range.kind() == Kind::Optional;
    if may_be_absent { found.optional() } else { found }
}

/// The type of a field or an element.
fn element(op: Op, range: Type, key: Type) -> Option<Type> {
    match (op, range.content().unwrap_or(range)) {
        (_, Type::Plain(Dyn)) => Some(Type::DYN),
        (_, Type::Map(wanted, value)) => wanted.fits(key.kind()).then_some(*value),
        (Op::Index | Op::IndexOptional, Type::List(element)) => {
            key.kind().fits(Int).then_some(*element)
        }
        _ => None,
    }
}

fn result(op: Op, operands: &[Type]) -> Option<Type> {
    let is_bool = |operand: &Type| operand.kind().fits(Bool);
    match (op, operands) {
        (Op::List, _) => Some(Type::List(common(operands.iter()).leak())),
        (Op::Map, _) => {
            let mut keys = operands.iter().step_by(2);
            let value = common(operands.iter().skip(1).step_by(2));
            let map = Type::Map(common(keys.clone()).kind(), value.leak());
            keys.all(|key| key.kind().is_key()).then_some(map)
        }
        (_, [range, key]) if op.is_access() => {
            Some(accessed(op, *range, element(op, *range, *key)?))
        }
        (Op::Has, [range, key]) => element(op, *range, *key).and(Some(BOOL)),
        (Op::Bind, [_, body]) => Some(*body),
        (Op::None, []) => Some(Type::DYN.optional()),
        (Op::Of | Op::OfNonZero, [content]) | (Op::OptMap, [_, content]) => {
            Some(content.optional())
        }
        (Op::OptFlatMap, [_, optional]) => Some(optional.content()?.optional()),
        (Op::Entry | Op::Value, [optional]) => optional.content(),
        (Op::HasValue, [optional]) => optional.content().and(Some(BOOL)),
        (Op::OrValue, [optional, other]) => optional.content()?.unify(*other),
        (Op::OrOptional, [a, b]) => Some(a.content()?.unify(b.content()?)?.optional()),
        (Op::First | Op::Last, [list]) if list.kind().fits(List) => Some(list.member()?.optional()),
        (Op::Unwrap | Op::UnwrapOpt, [list]) if list.kind().fits(List) => {
            Some(Type::List(list.member()?.content()?.leak()))
        }
        (Op::Choose, [condition, a, b]) if is_bool(condition) => a.unify(*b),
        (Op::And | Op::Or, _) => operands.iter().all(is_bool).then_some(BOOL),
        (Op::Equal | Op::Unequal, [a, b]) => a.unify(*b).and(Some(BOOL)),
        (Op::Less | Op::AtMost | Op::Greater | Op::AtLeast, [a, b]) => {
            order(a.kind())?.fits(order(b.kind())?).then_some(BOOL)
        }
        (Op::In, [member, range]) => range.member()?.unify(*member).and(Some(BOOL)),
        (Op::Add, [a, b]) if a.kind() == List || b.kind() == List => a.unify(*b),
        (Op::Split, _) => resolve(op, operands).and(Some(STRINGS)),
        (Op::Join, [list, ..]) => list.unify(STRINGS).and(resolve(op, operands)),
        (Op::All | Op::Exists | Op::ExistsOne, [_, test]) if is_bool(test) => Some(BOOL),
        (Op::Filter, [range, test]) if is_bool(test) => Some(Type::List(range.member()?.leak())),
        (Op::Transform, [_, element]) => Some(Type::List(element.leak())),
        (Op::Transform, [_, test, element]) if is_bool(test) => Some(Type::List(element.leak())),
        _ => resolve(op, operands),
    }
}

/// The element type of a list or map literal with items of these types. It is `dyn` if they differ.
fn common<'a>(types: impl Iterator<Item = &'a Type>) -> Type {
    types.copied().reduce(|a, b| a.unify(b).unwrap_or(Type::DYN)).unwrap_or(Type::DYN)
}

/// The kind as which a value is compared by `<`, or `None` if it has no order. All numbers can be
/// compared with each other, so they all map to `Double`.
fn order(kind: Kind) -> Option<Kind> {
    match kind {
        Int | Uint | Double => Some(Double),
        Bool | String | Bytes | Duration | Timestamp | Dyn => Some(kind),
        _ => None,
    }
}

/// Finds the result type in [`overloads`]. If an operand is `dyn`, several overloads may fit, and
/// the result is `dyn` unless they agree.
fn resolve(op: Op, operands: &[Type]) -> Option<Type> {
    let results = overloads(op).iter().filter_map(|overload| {
        let (result, wanted) = overload.split_last()?;
        let fits = wanted.iter().zip(operands).all(|(kind, operand)| kind.fits(operand.kind()));
        (fits && wanted.len() == operands.len()).then_some(*result)
    });
    results.reduce(|a, b| if a == b { a } else { Dyn }).map(Type::Plain)
}

/// The signatures of an operation. Each lists the kinds of the operands, and then the kind of the
/// result, so `[Int; 3]` takes two ints and gives an int.
fn overloads(op: Op) -> &'static [&'static [Kind]] {
    match op {
        Op::Not => &[&[Bool; 2]],
        Op::Negate => &[&[Int; 2], &[Double; 2]],
        Op::Add => &[
            &[Int; 3],
            &[Uint; 3],
            &[Double; 3],
            &[String; 3],
            &[Bytes; 3],
            &[Duration; 3],
            &[Timestamp, Duration, Timestamp],
            &[Duration, Timestamp, Timestamp],
        ],
        Op::Subtract => &[
            &[Int; 3],
            &[Uint; 3],
            &[Double; 3],
            &[Duration; 3],
            &[Timestamp, Duration, Timestamp],
            &[Timestamp, Timestamp, Duration],
        ],
        Op::Multiply | Op::Divide => &[&[Int; 3], &[Uint; 3], &[Double; 3]],
        Op::Remainder => &[&[Int; 3], &[Uint; 3]],
        Op::Dyn => &[&[Dyn; 2]],
        Op::Type => &[&[Dyn, Kind::Type]],
        Op::Bool => &[&[Bool; 2], &[String, Bool]],
        Op::Int => &[&[Int; 2], &[Uint, Int], &[Double, Int], &[String, Int], &[Timestamp, Int]],
        Op::Uint => &[&[Uint; 2], &[Int, Uint], &[Double, Uint], &[String, Uint]],
        Op::Double => &[&[Double; 2], &[Int, Double], &[Uint, Double], &[String, Double]],
        Op::String => &[
            &[String; 2],
            &[Bool, String],
            &[Int, String],
            &[Uint, String],
            &[Double, String],
            &[Bytes, String],
            &[Duration, String],
            &[Timestamp, String],
        ],
        Op::Bytes => &[&[Bytes; 2], &[String, Bytes]],
        Op::Duration => &[&[Duration; 2], &[String, Duration]],
        Op::Timestamp => &[&[Timestamp; 2], &[String, Timestamp], &[Int, Timestamp]],
        Op::Size => &[&[String, Int], &[Bytes, Int], &[List, Int], &[Map, Int]],
        Op::Matches | Op::Contains | Op::StartsWith | Op::EndsWith => &[&[String, String, Bool]],
        Op::Split => &[&[String, String, List], &[String, String, Int, List]],
        Op::Join => &[&[List, String], &[List, String, String]],
        Op::LowerAscii | Op::UpperAscii | Op::Trim => &[&[String; 2]],
        Op::Replace => &[&[String; 4], &[String, String, String, Int, String]],
        Op::Substring => &[&[String, Int, String], &[String, Int, Int, String]],
        Op::IndexOf | Op::LastIndexOf => &[&[String, String, Int], &[String, String, Int, Int]],
        // `getMilliseconds` of a duration is left out on purpose. By the specification it gives
        // only the milliseconds within the second, so `ttl.getMilliseconds() <= 30000` would allow
        // every request.
        Op::Hours | Op::Minutes | Op::Seconds => {
            &[&[Timestamp, Int], &[Timestamp, String, Int], &[Duration, Int]]
        }
        _ if op.is_time_accessor() => &[&[Timestamp, Int], &[Timestamp, String, Int]],
        _ => &[],
    }
}

/// The error for operands of the wrong types, with advice for the common mistakes.
fn mismatch(expr: &Expr, operands: &[Type]) -> Box<Mistake> {
    // No function has more than four operands, so five show what is wrong.
    let names: Vec<_> = operands.iter().take(5).map(|operand| operand.name()).collect();
    let has = |kind| operands.contains(&Type::Plain(kind));
    let has_optional = operands.iter().any(|operand| operand.kind() == Kind::Optional);
    let advice = match expr.op {
        Op::Map => return Mistake::new(expr.at, &["a key must be a string, int, uint or bool"]),
        Op::Select | Op::SelectOptional => {
            return Mistake::new(expr.at, &["the type ", &names[0], " has no fields"]);
        }
        Op::Entry | Op::HasValue | Op::Value | Op::OrValue if !has_optional => {
            ": write an optional value as in metadata.?key"
        }
        Op::OrOptional => ": write orValue() for a value that is not optional",
        Op::OrValue | Op::OptFlatMap => "",
        _ if has_optional => ": take the value with orValue(), or test for it with hasValue()",
        op if op.is_comprehension() || matches!(op, Op::And | Op::Or) => {
            ": a condition must be a bool"
        }
        Op::Milliseconds if has(Duration) => ": compare with a duration as in duration('500ms')",
        op if !(Op::Equal..=Op::Subtract).contains(&op) => "",
        _ if has(Duration) && (has(Int) || has(String)) => {
            ": write a duration as in duration('30s')"
        }
        _ if has(String) && (has(Int) || has(Double)) => {
            ": convert with int(), double() or string()"
        }
        _ if has(Kind::Null) => ": test for a key with has()",
        _ => "",
    };
    Mistake::new(
        expr.at,
        &["`", expr.op.name(), "` does not take (", &names.join(", "), ")", advice],
    )
}
