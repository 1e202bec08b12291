//! `/v1/leases`: opening, renewing, ending and reading leases.
//!
//! A *lease* has a time to live (TTL), and ends with all its grants unless it is renewed in time.
//! An acquire normally gets a lease of its own. A client can instead open one and attach many locks
//! to it, which a single *keep-alive* then renews together.

use crate::api::code::Code;
use crate::api::id::HexId;
use crate::api::metadata::Metadata;
use crate::api::mode::Mode;
use crate::api::parse::{Field, Kind, Shape, given, text};
use crate::api::renew::{DrainingGrant, EndedGrant};
use crate::api::schema;
use crate::api::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// A request to open a lease, which lets many locks share one TTL.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct OpenLease<'a> {
    /// The id of the client: 1 to 256 bytes.
    #[serde(borrow)]
    #[schemars(schema_with = "schema::client_id")]
    pub client_id: Cow<'a, str>,
    /// The time to live of the lease, in milliseconds.
    #[schemars(schema_with = "schema::duration_ms")]
    pub ttl_ms: u64,
    /// Key-value strings to attach to the lease.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Metadata<'a>>,
}

impl<'a> Shape<'a> for OpenLease<'a> {
    const FIELDS: &'static [Field] = &[
        Field::required("client_id", Kind::Text),
        Field::required("ttl_ms", Kind::Count),
        Field::optional("metadata", Kind::TextMap),
    ];
}

/// A newly opened lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LeaseOpened<'a> {
    /// The id of the lease. Keep it private: it is used to acquire locks on the lease and to end
    /// it.
    pub lease_id: HexId,
    /// The id of the client that owns the lease.
    pub client_id: Cow<'a, str>,
    /// The time to live of the lease, in milliseconds.
    pub ttl_ms: u64,
    /// The time until the lease may expire, in milliseconds on the service's clock.
    pub expires_in_ms: u64,
    /// The time for which the client may rely on the lease, in milliseconds from when it sent this
    /// request.
    pub valid_for_ms: u64,
    /// The part of `valid_for_ms` that was left when the response was made, in milliseconds.
    /// Counting it from when the request was sent is always safe. To count it from the response,
    /// subtract the response's time in transit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remaining_ms: Option<u64>,
}

/// A request to renew a lease. The body is optional.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct KeepAlive<'a> {
    /// The id of the client. If given, it must be that of the lease's owner.
    #[serde(borrow, default, deserialize_with = "text", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::client_id")]
    pub client_id: Option<Cow<'a, str>>,
}

impl<'a> Shape<'a> for KeepAlive<'a> {
    const FIELDS: &'static [Field] = &[Field::optional("client_id", Kind::Text)];
}

/// A request to renew several leases.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct KeepAliveMany<'a> {
    /// The ids of the leases to renew, at most 1,000.
    #[serde(borrow)]
    #[schemars(schema_with = "schema::lease_ids")]
    pub lease_ids: Vec<Cow<'a, str>>,
    /// The id of the client. If given, it must be that of the lease's owner.
    #[serde(borrow, default, deserialize_with = "text", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::client_id")]
    pub client_id: Option<Cow<'a, str>>,
}

impl KeepAliveMany<'_> {
    /// How many leases one request may name.
    pub const LEASES_MAX: usize = schema::LEASES_MAX;
}

impl<'a> Shape<'a> for KeepAliveMany<'a> {
    const FIELDS: &'static [Field] =
        &[Field::required("lease_ids", Kind::Texts), Field::optional("client_id", Kind::Text)];
}

/// The result of renewing one lease: its new validity, or an error code.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct KeptAlive<'a> {
    /// The lease's id.
    pub lease_id: HexId,
    /// The time until the lease may expire, in milliseconds on the service's clock. Absent if the
    /// renewal failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_in_ms: Option<u64>,
    /// The time for which the client may rely on the lease, in milliseconds from when it sent this
    /// request. Absent if the renewal failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub valid_for_ms: Option<u64>,
    /// The error code. Absent if the lease was renewed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<Code>,
    /// The lease's grants that ended without the client releasing them. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub ended_grants: Vec<EndedGrant<'a>>,
    /// The lease's grants that an operator is force-releasing, which this renewal does not extend.
    /// Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub draining_grants: Vec<DrainingGrant<'a>>,
    /// The part of `valid_for_ms` that was left when the response was made, in milliseconds.
    /// Counting it from when the request was sent is always safe. To count it from the response,
    /// subtract the response's time in transit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remaining_ms: Option<u64>,
    /// The tokens of all grants on the lease. The keep-alive of one lease lists them for two TTLs after
    /// each election. A grant that the client had when it sent the request, and that is not listed, is
    /// lost: the service may have restarted on an old copy of its data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tokens: Option<Vec<u64>>,
}

impl KeptAlive<'_> {
    /// A result with only the lease's id. The caller sets either the validity or `code`.
    #[must_use]
    pub fn new(lease_id: HexId) -> Self {
        Self { lease_id, ..Self::default() }
    }
}

/// One result per lease, in order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeptAliveMany<'a> {
    /// The results, in the order of `lease_ids`.
    pub results: Vec<KeptAlive<'a>>,
}

/// The result of ending a lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LeaseEnded {
    /// Whether the lease was ended. Always true: an unknown lease is an error.
    pub ended: bool,
}

/// A live lease, with the grants and queued requests that share its TTL.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Lease<'a> {
    /// The id of the lease.
    pub lease_id: HexId,
    /// The id of the client that owns the lease.
    pub client_id: Cow<'a, str>,
    /// The time to live of the lease, in milliseconds.
    pub ttl_ms: u64,
    /// The time when the lease was opened.
    pub opened_at: Time,
    /// Whether the lease was opened for a single grant, and ends with it.
    pub single: bool,
    /// The time until the earliest possible end of the lease without another renewal, in
    /// milliseconds.
    pub earliest_end_in_ms: u64,
    /// The time until the latest possible end of the lease without another renewal or a change of
    /// leader, in milliseconds. For a lease that only waits for its lock, this and
    /// `earliest_end_in_ms` assume that the client disconnects now.
    pub latest_end_in_ms: u64,
    /// The number of grants on the lease.
    pub grants_total: usize,
    /// The number of queued requests on the lease.
    pub waiting_total: usize,
    /// The grants on the lease, at most 1,000. Absent in a list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grants: Option<Vec<LeaseGrant<'a>>>,
    /// The locks that the lease's queued requests wait for, at most 1,000. Absent in a list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiting_for: Option<Vec<Cow<'a, str>>>,
    /// The IP address that the request came from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<Cow<'a, str>>,
    /// The time of the last renewal. Absent if the current leader has received none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub renewed_at: Option<Time>,
    /// The metadata that the client attached, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Metadata<'a>>,
    /// The client's authenticated identity. Absent if that is anonymous.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub principal: Option<Cow<'a, str>>,
}

impl<'a> Lease<'a> {
    /// A lease without grants or waiters. Its remaining times are zero, and the caller must set
    /// them.
    #[must_use]
    pub fn new(
        lease_id: HexId,
        client_id: impl Into<Cow<'a, str>>,
        ttl_ms: u64,
        opened_at: Time,
    ) -> Self {
        Self { lease_id, client_id: client_id.into(), ttl_ms, opened_at, ..Self::default() }
    }
}

/// A grant that is attached to a lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LeaseGrant<'a> {
    /// The name of the lock.
    pub resource: Cow<'a, str>,
    /// The fencing token of the grant.
    #[schemars(schema_with = "schema::token")]
    pub token: u64,
    /// The lock mode: exclusive or shared.
    pub mode: Mode,
    /// The time when the lock was granted.
    pub granted_at: Time,
}
