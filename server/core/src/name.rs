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
        /// The offset of that character in the text, in bytes.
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
    // Fast path: most names are printable ASCII. `fold` has no early exit, unlike `all`, so the
    // compiler can check many bytes at once.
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

            /// Checks that the text is not empty, not too long, and free of control characters.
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
name! {
    /// What a run of a job is for, such as the day `2027-01-08`. Compared byte by byte.
    Period, 64
}

/// Lets a map of resource names be searched with any `&str`, so that a range can start at a text
/// that is no valid name.
impl Borrow<str> for ResourceName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl ClientId {
    /// A hash of the client id. Map keys begin with it, so that most comparisons need not read the
    /// text. Different ids can have the same checksum, so on a tie the texts must be compared.
    pub(crate) fn checksum(&self) -> u64 {
        Fnv::new().bytes(self.0.as_bytes()).0
    }
}

/// The domain of resources without a slash, or with nothing before it.
pub const DEFAULT_DOMAIN: &str = "default";

impl Principal {
    /// The principal that the audit log shows for actions of the service itself.
    #[must_use]
    pub fn service() -> Self {
        Self(SmolStr::new_static("leasehold"))
    }

    /// The principal of every caller without a credential.
    #[must_use]
    pub fn anonymous() -> Self {
        Self(SmolStr::new_static("anonymous"))
    }

    /// Whether this principal is [`Principal::anonymous`].
    #[must_use]
    pub fn is_anonymous(&self) -> bool {
        *self == Self::anonymous()
    }
}

impl ResourceName {
    /// The resource's domain: the part of its name before the first slash, or the default domain if
    /// there is no such part.
    #[must_use]
    pub fn domain(&self) -> &str {
        Self::domain_of(&self.0)
    }

    /// The domain of a text that need not be a valid name: the part before the first slash, or the
    /// default domain if there is no such part.
    #[must_use]
    pub fn domain_of(text: &str) -> &str {
        // A plain loop finds the slash sooner than `split_once`, whose set-up alone takes longer
        // than scanning a short domain.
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
