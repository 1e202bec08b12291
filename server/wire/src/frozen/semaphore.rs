//! The released forms of [`crate::api::semaphore`].

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::ops::Deref;

pub use crate::api::semaphore::{PERMITS_MAX, Semaphore, Slot};

/// A grant. That of a semaphore has a slot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "{T}")]
#[non_exhaustive]
pub struct WithSlot<T> {
    /// All but the slot.
    #[serde(flatten)]
    pub inner: T,
    /// A number below `permits` that no other holder has at the same time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slot: Option<u16>,
    /// The `permits` of its request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub permits: Option<u16>,
}

impl<T> WithSlot<T> {
    /// An answer of these parts.
    #[must_use]
    pub fn new(inner: T, slot: Option<u16>, permits: Option<u16>) -> Self {
        Self { inner, slot, permits }
    }
}

impl<T> Deref for WithSlot<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.inner
    }
}
