//! The values of CEL at run time, with their equality and their order.
//!
//! A [`Value`] borrows its content, so it is cheap to copy. Ints, uints and doubles are compared by
//! their numeric value, even with each other. Comparisons charge their work to a [`Meter`], which
//! limits the cost of an evaluation.

use std::cmp::Ordering;

use crate::meter::{ELEMENT_STEPS, Fault, Meter};
use crate::types::{Kind, NESTING_MAX};

pub(crate) const WRONG_TYPE: Fault = "a value has the wrong type";
pub(crate) const OUT_OF_RANGE: Fault = "the result is out of range";

/// The value of a variable or an expression.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Value<'a> {
    Null,
    Bool(bool),
    Int(i64),
    Uint(u64),
    Double(f64),
    String(&'a str),
    Bytes(&'a [u8]),
    /// A duration in nanoseconds.
    Duration(i64),
    /// A time, as seconds since 1970 and the nanoseconds within that second.
    Timestamp(i64, u32),
    Type(Kind),
    List(&'a [Value<'a>]),
    /// The entries of a map, each a key and its value. A lookup is a linear search.
    Map(&'a [[Value<'a>; 2]]),
    Optional(Option<&'a Value<'a>>),
}

impl<'a> Value<'a> {
    pub(crate) fn kind(&self) -> Kind {
        match self {
            Self::Null => Kind::Null,
            Self::Bool(_) => Kind::Bool,
            Self::Int(_) => Kind::Int,
            Self::Uint(_) => Kind::Uint,
            Self::Double(_) => Kind::Double,
            Self::String(_) => Kind::String,
            Self::Bytes(_) => Kind::Bytes,
            Self::Duration(_) => Kind::Duration,
            Self::Timestamp(..) => Kind::Timestamp,
            Self::Type(_) => Kind::Type,
            Self::List(_) => Kind::List,
            Self::Map(_) => Kind::Map,
            Self::Optional(_) => Kind::Optional,
        }
    }

    /// The content of a string or a bytes value. For any other value, the result is empty.
    pub(crate) fn bytes(&self) -> &'a [u8] {
        match self {
            Self::String(text) => text.as_bytes(),
            Self::Bytes(bytes) => bytes,
            _ => &[],
        }
    }

    pub(crate) fn as_double(&self) -> Result<f64, Fault> {
        match *self {
            Self::Int(number) => Ok(number as f64),
            Self::Uint(number) => Ok(number as f64),
            Self::Double(number) => Ok(number),
            _ => Err(WRONG_TYPE),
        }
    }

    /// Orders two values. Gives `None` if one is NaN, and fails if their types cannot be compared.
    /// The caller must charge the meter for comparing strings or bytes.
    pub(crate) fn compare(&self, other: &Self) -> Result<Option<Ordering>, Fault> {
        Ok(Some(match (*self, *other) {
            (Self::Bool(a), Self::Bool(b)) => a.cmp(&b),
            (Self::Int(a), Self::Int(b)) | (Self::Duration(a), Self::Duration(b)) => a.cmp(&b),
            (Self::Uint(a), Self::Uint(b)) => a.cmp(&b),
            (Self::Int(a), Self::Uint(b)) => i128::from(a).cmp(&b.into()),
            (Self::Uint(a), Self::Int(b)) => i128::from(a).cmp(&b.into()),
            (Self::String(a), Self::String(b)) => a.cmp(b),
            (Self::Bytes(a), Self::Bytes(b)) => a.cmp(b),
            (Self::Timestamp(a, a_nanos), Self::Timestamp(b, b_nanos)) => {
                (a, a_nanos).cmp(&(b, b_nanos))
            }
            _ => return Ok(self.as_double()?.partial_cmp(&other.as_double()?)),
        }))
    }

    /// CEL's `==`. Values of unrelated types are unequal, which is not an error.
    pub(crate) fn equals(&self, other: &Self, meter: &mut Meter) -> Result<bool, Fault> {
        self.equals_at(other, 0, meter)
    }

    fn equals_at(&self, other: &Self, depth: usize, meter: &mut Meter) -> Result<bool, Fault> {
        meter.charge(ELEMENT_STEPS)?;
        match (self, other) {
            (Self::String(_), Self::String(_)) | (Self::Bytes(_), Self::Bytes(_)) => {
                let (a, b) = (self.bytes(), other.bytes());
                meter.charge(if a.len() == b.len() { a.len() } else { 0 })?;
                Ok(a == b)
            }
            (Self::Null, Self::Null) | (Self::Optional(None), Self::Optional(None)) => Ok(true),
            (Self::Type(a), Self::Type(b)) => Ok(a == b),
            // The type checker limits nesting, but `dyn` can hide it. Without this check, the
            // recursion could overflow the stack.
            _ if depth > NESTING_MAX => Err("the values are nested too deeply"),
            (Self::Optional(Some(a)), Self::Optional(Some(b))) => a.equals_at(b, depth + 1, meter),
            (Self::List(a), Self::List(b)) if a.len() == b.len() => {
                for (a, b) in a.iter().zip(*b) {
                    if !a.equals_at(b, depth + 1, meter)? {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            (Self::Map(a), Self::Map(b)) if a.len() == b.len() => {
                for [key, value] in *a {
                    let Some(found) = key.look_up(b, meter)? else { return Ok(false) };
                    if !value.equals_at(found, depth + 1, meter)? {
                        return Ok(false);
                    }
                }
                Ok(true)
            }
            _ => Ok(matches!(self.compare(other), Ok(Some(Ordering::Equal)))),
        }
    }

    /// Looks up `self` as a key in `map`.
    pub(crate) fn look_up(
        &self,
        map: &'a [[Self; 2]],
        meter: &mut Meter,
    ) -> Result<Option<&'a Self>, Fault> {
        for [key, value] in map {
            if self.equals(key, meter)? {
                return Ok(Some(value));
            }
        }
        Ok(None)
    }
}
