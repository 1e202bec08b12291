//! The released forms of [`crate::api::health`].

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use crate::api::health::HealthStatus;

/// The health check passed. A failed check returns an error instead.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Health {
    /// Always `ok`.
    pub status: HealthStatus,
}
