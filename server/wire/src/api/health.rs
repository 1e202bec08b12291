//! `/livez`, `/readyz` and `/healthz`: the response to a health check that a node has passed.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The result of a passed health check. A failed check returns an error instead.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Health {
    /// The health of the node. Always `ok`.
    pub status: HealthStatus,
    /// The id of the node's cluster. Absent until the node serves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,
}

impl Health {
    /// A check that has passed.
    #[must_use]
    pub fn new(cluster_id: Option<String>) -> Self {
        Self { status: HealthStatus::Ok, cluster_id }
    }
}

/// The status of a healthy node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum HealthStatus {
    /// The node is healthy.
    Ok,
}
