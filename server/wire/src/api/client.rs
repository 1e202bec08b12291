//! `GET /v1/clients`: clients with a lease, grant or ticket.

use crate::api::metadata::Metadata;
use crate::api::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// What one client has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClientSummary<'a> {
    /// Its client id.
    pub client_id: Cow<'a, str>,
    /// Its authenticated identity.
    pub principal: Cow<'a, str>,
    /// How many leases it has.
    pub leases: u64,
    /// How many grants.
    pub grants: u64,
    /// How many queued requests.
    pub waiting: u64,
    /// The IP address of one lease: of its first 16, the one renewed or opened last. The list of
    /// leases has them all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<Cow<'a, str>>,
    /// The last renewal of that lease.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub renewed_at: Option<Time>,
    /// What the client attached to that lease.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Metadata<'a>>,
}
