//! The stored form of the core's types, where it differs from the derived one.
//!
//! The node stores every type that implements `Serialize` with postcard, which writes positions and
//! no names. **The order and types of fields and variants are the stored format.** Renaming is
//! free. A new variant goes last. A new field gets `#[serde(skip)]`, and the node's `codec` module
//! stores it separately, as it does `Grant::address`. Always encode through that module, whose
//! tests compare the bytes with stored files.

use crate::command::{Basis, ForceWhen};
use crate::outcome::Grant;
use crate::value::Value;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub use crate::ids::be_bytes;

/// Stores an acquire's lease as its id and an optional TTL. Only a new lease has the TTL.
impl Serialize for Basis {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match *self {
            Self::Single { lease, ttl_ms } => (lease, Some(ttl_ms)).serialize(to),
            Self::Explicit { lease } => (lease, None::<u64>).serialize(to),
        }
    }
}

impl<'de> Deserialize<'de> for Basis {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Ok(match Deserialize::deserialize(from)? {
            (lease, Some(ttl_ms)) => Self::Single { lease, ttl_ms },
            (lease, None) => Self::Explicit { lease },
        })
    }
}

impl Serialize for Value {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_bytes(self.bytes())
    }
}

impl<'de> Deserialize<'de> for Value {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        <&[u8]>::deserialize(from).map(|bytes| Self::new(bytes.into()))
    }
}

impl Serialize for ForceWhen {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_bool(*self == Self::Now)
    }
}

impl<'de> Deserialize<'de> for ForceWhen {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        Ok(if bool::deserialize(from)? { Self::Now } else { Self::Drain })
    }
}

/// Stores a grant with `granted_at_ms` as the difference from `asked_at_ms`. A small number takes
/// fewer bytes, and grants are the most numerous rows.
///
/// `Self::serialize` does not recurse: it calls the inherent function that
/// `#[serde(remote = "Self")]` derives for `Grant`.
impl Serialize for Grant {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let granted_at_ms = self.granted_at_ms.wrapping_sub(self.asked_at_ms);
        Self::serialize(&Self { granted_at_ms, ..self.clone() }, to)
    }
}

impl<'de> Deserialize<'de> for Grant {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let grant = Self::deserialize(from)?;
        Ok(Self { granted_at_ms: grant.asked_at_ms.wrapping_add(grant.granted_at_ms), ..grant })
    }
}
