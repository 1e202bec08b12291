//! `/livez`, `/readyz`, `/healthz`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The health check passed. A failed check returns an error instead.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Health {
    /// Always `ok`.
    pub status: HealthStatus,
}

/// The status of a healthy node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum HealthStatus {
    /// The node is healthy.
    Ok,
}
