//! The id of a lease: 128 random bits, written as hexadecimal text. The id is a secret, because it
//! is used to end the lease.

use crate::api::schema;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::de::{self, Deserialize, Deserializer};
use serde::ser::{Serialize, Serializer};
use std::borrow::Cow;
use std::fmt;

/// An opaque id of 128 bits, written as 32 hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub struct HexId(pub u128);

impl fmt::Display for HexId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The digits are written by hand, because every grant's response has an id and `{:032x}`
        // takes several times as long.
        let digit = |nth: usize| b"0123456789abcdef"[(self.0 >> (124 - 4 * nth)) as usize & 0xf];
        let digits: [u8; 32] = std::array::from_fn(digit);
        f.write_str(str::from_utf8(&digits).map_err(|_| fmt::Error)?)
    }
}

/// Shows only the first eight digits. Debug output ends up in logs, where the whole id would let a
/// reader act as the lease's owner.
impl fmt::Debug for HexId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "HexId({:08x}..)", self.0 >> 96)
    }
}

impl HexId {
    /// Reads what [`fmt::Display`] writes, and nothing else.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let digits =
            text.len() == 32 && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
        digits.then(|| u128::from_str_radix(text, 16).ok().map(Self)).flatten()
    }
}

impl Serialize for HexId {
    fn serialize<S: Serializer>(&self, sink: S) -> Result<S::Ok, S::Error> {
        sink.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for HexId {
    fn deserialize<D: Deserializer<'de>>(source: D) -> Result<Self, D::Error> {
        let text = Cow::<'_, str>::deserialize(source)?;
        Self::parse(&text)
            .ok_or_else(|| de::Error::custom("expected an id of 32 hexadecimal digits"))
    }
}

impl JsonSchema for HexId {
    fn schema_name() -> Cow<'static, str> {
        "HexId".into()
    }

    fn inline_schema() -> bool {
        true
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        schema::hex_id(generator)
    }
}
