//! The ids that the service issues. Their inner types are part of the stored format: see
//! [`crate::stored`].

use serde::{Deserialize, Serialize};
use std::fmt;

macro_rules! number {
    ($(#[$doc:meta])* $name:ident($inner:ty)) => {
        $(#[$doc])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
        #[derive(Serialize, Deserialize)]
        pub struct $name(pub $inner);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }
    };
}

number! {
    /// The number of a grant. Strictly increasing, never issued twice, always below 2^53 so that
    /// every JSON reader sees its exact digits.
    ///
    /// Source: the sequencer of Chubby (Burrows 2006), "fencing token" after Kleppmann 2016.
    Token(u64)
}
number! {
    /// A waiter's id. Ids rise in order of arrival.
    TicketId(u64)
}
number! {
    /// The number of a state change. Each change adds one.
    Revision(u64)
}

impl Token {
    /// All tokens are below 2^53, because many JSON readers cannot represent higher integers
    /// exactly.
    pub const LIMIT: u64 = 1 << 53;
}

impl TicketId {
    /// All ticket ids are below this limit. At a million tickets per second, they last for more
    /// than 100,000 years.
    pub const LIMIT: u64 = 1 << 62;
}

/// Stores a `u128` as 16 big-endian bytes, for use with `#[serde(with)]`. Our ids are random, so
/// postcard's usual variable-length encoding would be longer.
pub mod be_bytes {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    /// Writes the 16 bytes.
    pub fn serialize<S: Serializer>(value: &u128, to: S) -> Result<S::Ok, S::Error> {
        value.to_be_bytes().serialize(to)
    }

    /// Reads the 16 bytes.
    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<u128, D::Error> {
        Deserialize::deserialize(from).map(u128::from_be_bytes)
    }
}

/// The id that tells one cluster from another. Its 128 bits are mostly random, and are drawn when a
/// cluster is bootstrapped or restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ClusterId(#[serde(with = "be_bytes")] pub u128);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// A lease's secret id: 128 random bits, drawn by the proposer.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LeaseId(#[serde(with = "be_bytes")] pub u128);

impl fmt::Display for LeaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// Shows only the first 8 of the 32 digits. Debug output ends up in logs, and the whole id would
/// let their reader act as the lease's owner.
impl fmt::Debug for LeaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "LeaseId({:08x}..)", self.0 >> 96)
    }
}

impl LeaseId {
    /// Reads the 32 hexadecimal digits that [`fmt::Display`] writes.
    #[must_use]
    pub fn parse(text: &str) -> Option<Self> {
        let digits =
            text.len() == 32 && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'));
        digits.then(|| u128::from_str_radix(text, 16).ok().map(Self)).flatten()
    }
}
