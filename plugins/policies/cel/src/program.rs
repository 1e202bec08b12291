//! The prepared data of a binding: its expressions in one block, which is cheap to pass to a call.

use leasehold_policy::Key;

use crate::{MAX_TTL, NOT_BEFORE, RULES};

/// What an expression is for. They run in this order.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Part {
    /// Its number, from 1.
    Rule(u8),
    NotBefore,
    MaxTtl,
}

impl Part {
    /// The setting that it comes from.
    pub(crate) fn key(self) -> &'static Key {
        match self {
            Self::Rule(_) => &RULES,
            Self::NotBefore => &NOT_BEFORE,
            Self::MaxTtl => &MAX_TTL,
        }
    }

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

/// One expression. The texts stay bytes, since only a denial reads them.
pub(crate) struct Entry<'a> {
    pub(crate) part: Part,
    pub(crate) code: &'a [u8],
    pub(crate) source: &'a [u8],
    pub(crate) message: &'a [u8],
    /// What computes the message, or empty.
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

    /// Takes the next entry, unless the program has ended.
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
