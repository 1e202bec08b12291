//! Reads a request body.
//!
//! The typed parse is fast, takes only the plain form of each value, and says little about what is
//! wrong. Only when it fails is the body read again, loosely, and compared with the table of fields
//! of its shape. That takes the forms that serialisers write, or names the field that is wrong.

use crate::api::loose;
use serde::{Deserialize, Deserializer};
use std::borrow::Cow;
use std::fmt;

/// A request body that knows its own fields.
pub trait Shape<'a>: Deserialize<'a> {
    /// Every field that the body may have, in the order in which missing ones are reported.
    ///
    /// The JSON Schema cannot supply this table: it is built at run time, and sorts fields by name.
    /// A test compares the two.
    const FIELDS: &'static [Field];
    /// Whether it has a [`Kind::Object`] or [`Kind::Settings`]. The typed parse lets a list for
    /// the one and a repeated key in the other pass, so such a body is always read twice.
    const NESTED: bool = false;
    /// The optional fields that limit a credential. They cannot be `null`, because an unset variable
    /// would then lift the limit.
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
    // One check of the whole text is quicker than serde's of each string. If the check fails, so
    // does the typed parse.
    let text = str::from_utf8(body).unwrap_or_default();
    let read_loosely = || loose::read(body, T::FIELDS, T::LIMITS);
    match serde_json::from_str::<T>(text) {
        Ok(read) if T::NESTED || may_have_list_for_object(text) => read_loosely().map(|_| read),
        Ok(read) => Ok(read),
        // The typed parse takes whatever fits the table. Tests keep the two in step.
        Err(_) => {
            let plain = read_loosely()?;
            // A reader lends no text, so the result may outlive `plain`.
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

/// Whether the body may be a list or have a list of lists. Serde takes a list for a struct, as its
/// values in the order of its fields. A false alarm from within a string only costs time.
fn may_have_list_for_object(text: &str) -> bool {
    let mut before = memchr::memchr_iter(b'[', text.as_bytes()).map(|at| text[..at].trim_end());
    before.any(|before| before.is_empty() || before.ends_with(['[', ',']))
}

/// Reads an optional field that is there. `null` is an error, which leaves it to the loose reading.
pub(crate) fn given<'de, T, D>(source: D) -> Result<Option<T>, D::Error>
where
    T: Deserialize<'de>,
    D: Deserializer<'de>,
{
    T::deserialize(source).map(Some)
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
