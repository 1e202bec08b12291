//! The format of a *program*: all compiled CEL expressions of one binding, in one block of bytes. A
//! *binding* applies this policy to some locks, and has the expressions as its settings.
//!
//! The policy's `prepare` function builds the program, and the node passes it to each evaluation,
//! which reads it in place. A program is a series of [`Entry`] values. Each is one byte for its
//! [`Part`], and five fields that each begin with a 32-bit length.

use leasehold_policy::Key;

use crate::{MAX_TTL, NOT_BEFORE, RULES};

/// What an expression is for. A program has its expressions in the order of these variants.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Part {
    /// A rule that must be true, with its number, counted from 1.
    Rule(u8),
    /// The earliest time of a grant.
    NotBefore,
    /// The limit on the TTL.
    MaxTtl,
}

impl Part {
    /// The setting that this expression comes from.
    pub(crate) fn key(self) -> &'static Key {
        match self {
            Self::Rule(_) => &RULES,
            Self::NotBefore => &NOT_BEFORE,
            Self::MaxTtl => &MAX_TTL,
        }
    }

    /// Rules are numbered from 1 to at most 16, which leaves 0 and 255 for the other two parts.
    fn to_byte(self) -> u8 {
        match self {
            Self::Rule(number) => number,
            Self::NotBefore => u8::MAX,
            Self::MaxTtl => 0,
        }
    }

    fn from_byte(byte: u8) -> Self {
        match byte {
            0 => Self::MaxTtl,
            u8::MAX => Self::NotBefore,
            number => Self::Rule(number),
        }
    }
}

/// One expression, with its source text for error messages. The texts are kept as bytes, so that
/// only a denial pays for validating them as UTF-8.
pub(crate) struct Entry<'a> {
    pub(crate) part: Part,
    pub(crate) code: &'a [u8],
    pub(crate) source: &'a [u8],
    /// The rule's fixed denial message, or empty.
    pub(crate) message: &'a [u8],
    /// The compiled expression that computes the denial message, or empty.
    pub(crate) message_code: &'a [u8],
    pub(crate) message_source: &'a [u8],
}

impl<'a> Entry<'a> {
    pub(crate) fn append_to(&self, program: &mut Vec<u8>) {
        program.push(self.part.to_byte());
        for field in [self.code, self.source, self.message, self.message_code, self.message_source]
        {
            program.extend((field.len() as u32).to_le_bytes());
            program.extend_from_slice(field);
        }
    }

    /// Removes the first entry from `program` and returns it, or returns `None` at the end.
    pub(crate) fn take_from(program: &mut &'a [u8]) -> Option<Self> {
        let part = Part::from_byte(*program.split_off_first()?);
        let mut field = || {
            let (length, rest) = program.split_first_chunk().expect("a whole entry");
            let (field, rest) = rest.split_at(u32::from_le_bytes(*length) as usize);
            *program = rest;
            field
        };
        Some(Self {
            part,
            code: field(),
            source: field(),
            message: field(),
            message_code: field(),
            message_source: field(),
        })
    }

    pub(crate) fn source(&self) -> &'a str {
        str::from_utf8(self.source).unwrap_or_default()
    }
}
