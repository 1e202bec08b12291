//! `GET /v1/clients`: the clients that have a lease, with the numbers of their grants and waiting
//! requests.

use crate::api::metadata::Metadata;
use crate::api::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// A summary of one client's leases, grants and waits.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClientSummary<'a> {
    /// The id of the client.
    pub client_id: Cow<'a, str>,
    /// The client's authenticated identity.
    pub principal: Cow<'a, str>,
    /// The number of the client's leases.
    pub leases: u64,
    /// The number of the client's grants.
    pub grants: u64,
    /// The number of the client's queued requests.
    pub waiting: u64,
    /// The client's IP address, taken from the most recently renewed or opened of its first 16
    /// leases. `GET /v1/leases` lists all addresses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<Cow<'a, str>>,
    /// The time of the last renewal of the lease that `address` is taken from, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub renewed_at: Option<Time>,
    /// The metadata of the lease that `address` is taken from, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Metadata<'a>>,
}
