//! Reads a request body.
//!
//! Serde's parse into the request's type, the *typed parse*, is fast. But it accepts only the plain
//! form of each value, and says little about what is wrong. So if it fails, the module `loose`
//! reads the body again and compares it with the request's table of fields, [`Shape::FIELDS`]. That
//! second reading accepts what some JSON libraries write, such as `null` for an omitted field or
//! `1e4` for a whole number. Otherwise it names the field that is wrong.

use crate::api::loose;
use serde::de::value::MapAccessDeserializer;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use std::borrow::Cow;
use std::fmt;
use std::marker::PhantomData;

/// A request body that knows its own fields.
pub trait Shape<'a>: Deserialize<'a> {
    /// Every field that the body may have, in the order in which missing ones are reported.
    ///
    /// The JSON Schema cannot supply this table: it is built at run time, and sorts fields by name.
    /// A test compares the two.
    const FIELDS: &'static [Field];
    /// Whether the body has a field of [`Kind::Object`] or [`Kind::Settings`]. The typed parse
    /// wrongly accepts a list in the place of an object, and a repeated key in settings. So such a
    /// body is always checked by the second reading too, unless it reads the field with `object`.
    const NESTED: bool = false;
    /// The optional fields that restrict a credential. `null` is refused for them rather than taken
    /// as omitted. It often comes from an unset variable in a script, which would silently give the
    /// credential more rights.
    const LIMITS: &'static [&'static str] = &[];
}

/// One field of a shape.
#[derive(Debug, Clone, Copy)]
pub struct Field {
    /// Its name in JSON.
    pub name: &'static str,
    /// Whether a body without it is refused.
    pub required: bool,
    /// Its JSON type.
    pub kind: Kind,
}

impl Field {
    /// A field that must be there.
    #[must_use]
    pub const fn required(name: &'static str, kind: Kind) -> Self {
        Self { name, required: true, kind }
    }

    /// A field that may be left out. `null` means the same, unless it is among [`Shape::LIMITS`].
    #[must_use]
    pub const fn optional(name: &'static str, kind: Kind) -> Self {
        Self { name, required: false, kind }
    }
}

/// The JSON type of a field.
#[derive(Debug, Clone, Copy)]
pub enum Kind {
    /// A string.
    Text,
    /// A whole number, not negative, below 2^64.
    Count,
    /// A whole number from 0 to this one.
    UpTo(u32),
    /// `true` or `false`.
    Flag,
    /// One of a few strings.
    Choice(&'static [&'static str]),
    /// An object whose values are strings; see [`crate::api::metadata`] for its bounds.
    TextMap,
    /// A list of strings.
    Texts,
    /// A list of objects.
    Objects(&'static [Field]),
    /// An object with these fields.
    Object(&'static [Field]),
    /// The settings of a policy.
    Settings,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text => f.write_str("a string"),
            Self::Count => f.write_str("a whole number that is not negative"),
            Self::UpTo(max) => write!(f, "a whole number from 0 to {max}"),
            Self::Flag => f.write_str("true or false"),
            Self::Choice(words) => write!(f, "one of {}", words.join(", ")),
            Self::TextMap => f.write_str("an object whose values are strings"),
            Self::Texts => f.write_str("a list of strings"),
            Self::Objects(_) => f.write_str("a list of objects"),
            Self::Object(_) | Self::Settings => f.write_str("an object"),
        }
    }
}

/// Why a request cannot be read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Invalid {
    /// The field that is wrong, e.g. `operations[3].ttl_ms`; absent if the body as a whole is.
    pub field: Option<Cow<'static, str>>,
    /// What is wrong, as the rest of a sentence that starts with the field.
    pub problem: Cow<'static, str>,
    /// What is allowed there.
    pub allowed: Option<Cow<'static, str>>,
}

impl Invalid {
    /// Something is wrong with one field.
    #[must_use]
    pub fn field(
        field: impl Into<Cow<'static, str>>,
        problem: impl Into<Cow<'static, str>>,
        allowed: impl Into<Cow<'static, str>>,
    ) -> Self {
        Self { field: Some(field.into()), problem: problem.into(), allowed: Some(allowed.into()) }
    }

    /// Something is wrong with the body as a whole.
    #[must_use]
    pub fn body(problem: impl Into<Cow<'static, str>>) -> Self {
        Self { field: None, problem: problem.into(), allowed: Some(Cow::Borrowed("a JSON object")) }
    }
}

impl fmt::Display for Invalid {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.field {
            Some(field) => write!(f, "`{field}` {}", self.problem),
            None => write!(f, "the body {}", self.problem),
        }
    }
}

impl std::error::Error for Invalid {}

/// Parses a body, borrowing strings without escapes. The error names the first wrong field.
pub fn parse<'a, T: Shape<'a>>(body: &'a [u8]) -> Result<T, Invalid> {
    let body = without_bom(body);
    // Checking the whole body for UTF-8 once is quicker than serde's check of each string. An
    // invalid body becomes the empty text, so the typed parse fails and the second reading reports
    // the fault.
    let text = str::from_utf8(body).unwrap_or_default();
    let read_loosely = || loose::read(body, T::FIELDS, T::LIMITS);
    match serde_json::from_str::<T>(text) {
        Ok(read) if T::NESTED || may_have_list_for_object(text) => read_loosely().map(|_| read),
        Ok(read) => Ok(read),
        // Once the body fits the table of fields, the typed parse accepts its plain form. Tests
        // keep the table and the type in step.
        Err(_) => {
            let plain = read_loosely()?;
            // With `from_reader`, serde copies strings instead of borrowing them, so the result can
            // outlive `plain`.
            let mut source = serde_json::Deserializer::from_reader(plain.as_bytes());
            T::deserialize(&mut source).map_err(|cause| {
                Invalid::body(format!("does not have the expected JSON structure: {cause}"))
            })
        }
    }
}

/// The body without the UTF-8 byte order mark that some Windows tools put before it.
#[must_use]
pub fn without_bom(body: &[u8]) -> &[u8] {
    body.strip_prefix(b"\xef\xbb\xbf").unwrap_or(body)
}

/// Whether the body may be a list, or have a list within a list.
///
/// Serde accepts a list in the place of a struct, as the values of its fields in order. The API
/// must refuse that, so such a body needs the second reading. A false alarm, from a bracket within
/// a string, only costs time.
fn may_have_list_for_object(text: &str) -> bool {
    let mut before = memchr::memchr_iter(b'[', text.as_bytes()).map(|at| text[..at].trim_end());
    before.any(|before| before.is_empty() || before.ends_with(['[', ',']))
}

/// Deserialises an optional field that is present. Unlike serde's default it refuses `null`, so
/// that the second reading decides whether `null` is allowed for this field.
pub(crate) fn given<'de, T, D>(source: D) -> Result<Option<T>, D::Error>
where
    T: Deserialize<'de>,
    D: Deserializer<'de>,
{
    T::deserialize(source).map(Some)
}

/// Like [`given`], for an object. Unlike serde's default it refuses a list, so a frequent request
/// needs no [`Shape::NESTED`].
pub(crate) fn object<'de, T, D>(source: D) -> Result<Option<T>, D::Error>
where
    T: Deserialize<'de>,
    D: Deserializer<'de>,
{
    struct Object<T>(PhantomData<T>);
    impl<'de, T: Deserialize<'de>> Visitor<'de> for Object<T> {
        type Value = T;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("an object")
        }

        fn visit_map<A: MapAccess<'de>>(self, fields: A) -> Result<T, A::Error> {
            T::deserialize(MapAccessDeserializer::new(fields))
        }
    }
    source.deserialize_map(Object(PhantomData)).map(Some)
}

/// Like [`given`], for strings that borrow from the body.
pub(crate) fn text<'de: 'a, 'a, D>(source: D) -> Result<Option<Cow<'a, str>>, D::Error>
where
    D: Deserializer<'de>,
{
    /// Serde reads a bare `Cow` as an owned string; this wrapper lets it borrow.
    #[derive(Deserialize)]
    struct Text<'a>(#[serde(borrow)] Cow<'a, str>);
    Text::deserialize(source).map(|text| Some(text.0))
}
