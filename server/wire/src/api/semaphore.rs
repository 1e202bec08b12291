//! Semaphores: shared locks with a limit on the number of holders. An acquire names that limit as
//! `permits`. Its grant gets a *slot*, a number below `permits` that no other holder has at the
//! same time.

use crate::api::schema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The most permits that a request may name.
pub const PERMITS_MAX: u16 = 1_024;

/// The permits and slots of a lock that is used as a semaphore.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Semaphore {
    /// The number of permits: the highest `permits` among the holders' requests.
    pub permits: u16,
    /// The number of holders. Shared holders without a permit count too.
    pub used: usize,
    /// The slots of the holders that this answer lists.
    pub slots: Vec<Slot>,
}

impl Semaphore {
    /// A semaphore with `used` holders, of which the response lists those in `slots`.
    #[must_use]
    pub fn new(permits: u16, used: usize, slots: Vec<Slot>) -> Self {
        Self { permits, used, slots }
    }

    /// The slot of the holder with this token.
    #[must_use]
    pub fn slot_of(&self, token: u64) -> Option<u16> {
        self.slots.iter().find(|one| one.token == token).map(|one| one.slot)
    }
}

/// An occupied slot of a semaphore.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Slot {
    /// The number of the slot, from 0.
    pub slot: u16,
    /// The fencing token of the slot's holder.
    #[schemars(schema_with = "schema::token")]
    pub token: u64,
    /// The number of permits that the holder's request gave.
    pub permits: u16,
}

impl Slot {
    /// The slot of the holder with this `token`, whose request gave `permits`.
    #[must_use]
    pub fn new(slot: u16, token: u64, permits: u16) -> Self {
        Self { slot, token, permits }
    }
}
