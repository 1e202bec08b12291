//! The released forms of [`crate::api::lease`].

use crate::api::{Code, DrainingGrant, EndedGrant, HexId, Metadata, Time};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

pub use crate::api::lease::{
    KeepAlive, KeepAliveMany, LeaseEnded, LeaseGrant, LeaseOpened, OpenLease,
};

/// `GET /v1/leases/{id}`, and an item of `GET /v1/leases`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Lease<'a> {
    /// Its id.
    pub lease_id: HexId,
    /// The id of its client.
    pub client_id: Cow<'a, str>,
    /// Its time to live, in milliseconds.
    pub ttl_ms: u64,
    /// When it was opened.
    pub opened_at: Time,
    /// It was opened for one grant, and ends with it.
    pub single: bool,
    /// Milliseconds until its earliest possible end, without a further renewal.
    pub earliest_end_in_ms: u64,
    /// Milliseconds until its latest possible end, without a further renewal or change of leader.
    /// Of a lease that only waits for its lock, both are as if its client left now.
    pub latest_end_in_ms: u64,
    /// How many grants are attached to it.
    pub grants_total: usize,
    /// How many tickets are attached to it.
    pub waiting_total: usize,
    /// The grants, at most 1,000; left out in a page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grants: Option<Vec<LeaseGrant<'a>>>,
    /// The resources that it waits for, at most 1,000; left out in a page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting_for: Option<Vec<Cow<'a, str>>>,
    /// The IP address that the request came from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<Cow<'a, str>>,
    /// The last renewal; absent if the present leader has received none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub renewed_at: Option<Time>,
    /// What the client attached.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Metadata<'a>>,
}

/// The result of one lease: either the two durations or a code.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeptAlive<'a> {
    /// The lease's id.
    pub lease_id: HexId,
    /// Milliseconds until the service may end it, by the service's clock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_in_ms: Option<u64>,
    /// Milliseconds for which the client may act, counted from the sending of this request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub valid_for_ms: Option<u64>,
    /// Why it was not renewed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<Code>,
    /// Grants of the lease that ended without the client's doing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ended_grants: Vec<EndedGrant<'a>>,
    /// Grants of the lease that an operator is draining: this renewal does not keep them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub draining_grants: Vec<DrainingGrant<'a>>,
    /// What was left of `valid_for_ms` when the answer was made. Counted from the sending of the
    /// request it is always safe; counted from the answer, take off the time the answer travelled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remaining_ms: Option<u64>,
}

/// One result per lease, in order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeptAliveMany<'a> {
    /// In the order of the request.
    pub results: Vec<KeptAlive<'a>>,
}
