//! Validated names.
//!
//! Parsing and deserializing both validate, so no other code checks again. A lock, its grant, its
//! events and its history all hold a name, so a short one is stored inline and a long one is
//! shared.
//!
//! The order of fields is the stored format: see [`crate::stored`].

use crate::fnv::Fnv;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use std::borrow::Borrow;
use std::fmt;

/// Why a text is not a name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NameError {
    /// The text is empty.
    Empty,
    /// The text has more bytes than the kind of name allows.
    TooLong {
        /// The largest length, in bytes of UTF-8.
        max_bytes: usize,
    },
    /// The text has a control character (C0, DEL or C1).
    ControlCharacter {
        /// Where it starts, in bytes from the start.
        at_byte: usize,
    },
}

impl fmt::Display for NameError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => write!(f, "must not be empty"),
            Self::TooLong { max_bytes } => {
                write!(f, "must have at most {max_bytes} bytes of UTF-8")
            }
            Self::ControlCharacter { at_byte } => {
                write!(f, "must not contain control characters (one is at byte {at_byte})")
            }
        }
    }
}

impl std::error::Error for NameError {}

fn validate(text: &str, max_bytes: usize) -> Result<SmolStr, NameError> {
    if text.is_empty() {
        return Err(NameError::Empty);
    }
    if text.len() > max_bytes {
        return Err(NameError::TooLong { max_bytes });
    }
    // Most names are printable ASCII. Without an early exit, the compiler checks many bytes at
    // once.
    if text.bytes().fold(true, |plain, byte| plain & matches!(byte, b' '..=b'~')) {
        return Ok(SmolStr::new(text));
    }
    match text.char_indices().find(|(_, c)| c.is_control()) {
        Some((at_byte, _)) => Err(NameError::ControlCharacter { at_byte }),
        None => Ok(SmolStr::new(text)),
    }
}

macro_rules! name {
    ($(#[$doc:meta])* $name:ident, $max:literal) => {
        $(#[$doc])*
        #[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(SmolStr);

        impl Serialize for $name {
            fn serialize<S: serde::Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
                to.serialize_str(&self.0)
            }
        }

        impl<'de> Deserialize<'de> for $name {
            fn deserialize<D: serde::Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
                Self::parse(<&str>::deserialize(from)?).map_err(serde::de::Error::custom)
            }
        }

        impl $name {
            /// The longest name of this kind, in bytes of UTF-8.
            pub const MAX_BYTES: usize = $max;

            /// Validates a text.
            pub fn parse(text: &str) -> Result<Self, NameError> {
                validate(text, Self::MAX_BYTES).map(Self)
            }

            /// The text, exactly as it was given.
            #[must_use]
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Debug::fmt(&*self.0, f)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }
    };
}

name! {
    /// The name of a resource, e.g. `payments/invoice/42`. Compared byte by byte, slashes included.
    ResourceName, 512
}
name! {
    /// The label a client gives itself.
    ClientId, 256
}
name! {
    /// The client's identity, from its credential.
    Principal, 256
}
name! {
    /// The idempotency key of a request.
    RequestId, 128
}

/// Allows range queries that start at any text.
impl Borrow<str> for ResourceName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl ClientId {
    /// Tells ids apart in a map without following pointers. Equal checksums prove nothing.
    pub(crate) fn checksum(&self) -> u64 {
        Fnv::new().bytes(self.0.as_bytes()).0
    }
}

/// The domain of resources without a slash, or with nothing before it.
pub const DEFAULT_DOMAIN: &str = "default";

impl Principal {
    /// Stands for the service itself in the audit.
    #[must_use]
    pub fn service() -> Self {
        Self(SmolStr::new_static("leasehold"))
    }

    /// Stands for every caller without a credential.
    #[must_use]
    pub fn anonymous() -> Self {
        Self(SmolStr::new_static("anonymous"))
    }

    /// Whether it is [`Principal::anonymous`].
    #[must_use]
    pub fn is_anonymous(&self) -> bool {
        *self == Self::anonymous()
    }
}

impl ResourceName {
    /// The unit of isolation: the part before the first slash.
    #[must_use]
    pub fn domain(&self) -> &str {
        Self::domain_of(&self.0)
    }

    /// The same for a text that may not be a valid name.
    #[must_use]
    pub fn domain_of(text: &str) -> &str {
        // Domains are short, and `split_once` takes longer to start than this to finish.
        match text.bytes().position(|byte| byte == b'/') {
            Some(end @ 1..) => &text[..end],
            _ => DEFAULT_DOMAIN,
        }
    }
}

/// The owner of a lease. The same client id under two principals makes two owners.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Owner {
    /// The authenticated identity.
    pub principal: Principal,
    /// The label the client gave itself.
    pub client: ClientId,
}

impl Owner {
    /// A search key that sorts before every owner with this client id, since no principal is empty.
    pub(crate) fn first_of(client: &ClientId) -> Self {
        Self { principal: Principal(SmolStr::new("")), client: client.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_its_bytes_and_nothing_is_interpreted() {
        for text in ["a", "a/../b", "%2F", "//", "é", "e\u{301}", "\u{a0}", "🔒", " "] {
            assert_eq!(ResourceName::parse(text).expect("legal name").as_str(), text);
        }
    }

    #[test]
    fn the_domain_is_what_stands_before_the_first_slash() {
        for (name, domain) in [
            ("a/b/c", "a"),
            ("a", "default"),
            ("/a", "default"),
            ("a/", "a"),
            ("default/x", "default"),
        ] {
            assert_eq!(ResourceName::parse(name).expect("legal name").domain(), domain);
        }
    }

    #[test]
    fn the_error_says_what_is_wrong() {
        assert_eq!(ResourceName::parse(""), Err(NameError::Empty));
        assert_eq!(
            ResourceName::parse(&"x".repeat(513)),
            Err(NameError::TooLong { max_bytes: 512 })
        );
        for (text, at_byte) in [("a\0", 1), ("\u{7f}", 0), ("é\n", 2), ("\u{85}", 0)] {
            assert_eq!(ResourceName::parse(text), Err(NameError::ControlCharacter { at_byte }));
        }
        assert!(ResourceName::parse(&"x".repeat(512)).is_ok());
    }
}
