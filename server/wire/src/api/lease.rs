//! `/v1/leases`: leases that can hold many grants.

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

/// `POST /v1/leases`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct OpenLease<'a> {
    /// The id of the client: 1 to 256 bytes.
    #[serde(borrow)]
    #[schemars(schema_with = "schema::client_id")]
    pub client_id: Cow<'a, str>,
    /// The time to live, in milliseconds.
    #[schemars(schema_with = "schema::duration_ms")]
    pub ttl_ms: u64,
    /// String pairs to attach.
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

/// A lease that is open.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LeaseOpened<'a> {
    /// Its id. Whoever knows it can use and end it.
    pub lease_id: HexId,
    /// The id of its client.
    pub client_id: Cow<'a, str>,
    /// Its time to live, in milliseconds.
    pub ttl_ms: u64,
    /// Milliseconds until the service may end it, by the service's clock.
    pub expires_in_ms: u64,
    /// Milliseconds for which the client may act, counted from the sending of this request.
    pub valid_for_ms: u64,
    /// What was left of `valid_for_ms` when the answer was made. Counted from the sending of the
    /// request it is always safe; counted from the answer, take off the time the answer travelled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remaining_ms: Option<u64>,
}

/// `POST /v1/leases/{id}/keep-alive`; the body may be left out.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct KeepAlive<'a> {
    /// The id of the client. If given, it must match.
    #[serde(borrow, default, deserialize_with = "text", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::client_id")]
    pub client_id: Option<Cow<'a, str>>,
}

impl<'a> Shape<'a> for KeepAlive<'a> {
    const FIELDS: &'static [Field] = &[Field::optional("client_id", Kind::Text)];
}

/// `POST /v1/leases/keep-alive`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct KeepAliveMany<'a> {
    /// At most 1,000.
    #[serde(borrow)]
    #[schemars(schema_with = "schema::lease_ids")]
    pub lease_ids: Vec<Cow<'a, str>>,
    /// The id of the client. If given, it must match.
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

/// The result of one lease: either the two durations or a code.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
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
    /// The tokens of all grants on the lease. The keep-alive of one lease lists them for two TTLs after
    /// each election. A grant that the client had when it sent the request, and that is not listed, is
    /// lost: the service may have restarted on an old copy of its data.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tokens: Option<Vec<u64>>,
}

impl KeptAlive<'_> {
    /// A result that only names its lease.
    #[must_use]
    pub fn new(lease_id: HexId) -> Self {
        Self {
            lease_id,
            expires_in_ms: None,
            valid_for_ms: None,
            code: None,
            ended_grants: Vec::new(),
            draining_grants: Vec::new(),
            remaining_ms: None,
            tokens: None,
        }
    }
}

/// One result per lease, in order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct KeptAliveMany<'a> {
    /// In the order of the request.
    pub results: Vec<KeptAlive<'a>>,
}

/// `DELETE /v1/leases/{id}`
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LeaseEnded {
    /// Always true: a lease that does not exist is an error.
    pub ended: bool,
}

/// `GET /v1/leases/{id}`, and an item of `GET /v1/leases`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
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
    /// The client's authenticated identity. Absent if that is anonymous.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub principal: Option<Cow<'a, str>>,
}

impl<'a> Lease<'a> {
    /// A lease with nothing on it, whose remaining times are still zero.
    #[must_use]
    pub fn new(
        lease_id: HexId,
        client_id: impl Into<Cow<'a, str>>,
        ttl_ms: u64,
        opened_at: Time,
    ) -> Self {
        Self {
            lease_id,
            client_id: client_id.into(),
            ttl_ms,
            opened_at,
            single: false,
            earliest_end_in_ms: 0,
            latest_end_in_ms: 0,
            grants_total: 0,
            waiting_total: 0,
            grants: None,
            waiting_for: None,
            address: None,
            renewed_at: None,
            metadata: None,
            principal: None,
        }
    }
}

/// A grant that is attached to a lease.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LeaseGrant<'a> {
    /// The locked resource.
    pub resource: Cow<'a, str>,
    /// The token of the grant.
    #[schemars(schema_with = "schema::token")]
    pub token: u64,
    /// Exclusive or shared.
    pub mode: Mode,
    /// When it was granted.
    pub granted_at: Time,
}
