//! `POST /v1/renew-lock`: restarts the time to live of a grant's lease, so that the holder keeps
//! its lock.
//!
//! A lease can have many grants. So the response also names those that the client has lost, and
//! those that are *draining*: an operator has force-released them, and they end at their old
//! deadline. A grant is lost as `passed_on` if its client did not confirm it within the `claim_ms`
//! of its acquire.

use crate::api::parse::{Field, Kind, Shape, given, text};
use crate::api::schema;
use crate::api::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// A request to renew a lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Renew<'a> {
    /// The name of the lock.
    #[serde(borrow)]
    #[schemars(schema_with = "schema::resource")]
    pub resource: Cow<'a, str>,
    /// The fencing token of the grant.
    #[schemars(schema_with = "schema::token")]
    pub token: u64,
    /// The id of the client. If given, it must be that of the holder.
    #[serde(borrow, default, deserialize_with = "text", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::client_id")]
    pub client_id: Option<Cow<'a, str>>,
    /// A new time to live, in milliseconds, for a lease that was opened for this grant alone.
    /// Default: unchanged.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::duration_ms")]
    pub ttl_ms: Option<u64>,
}

impl<'a> Renew<'a> {
    /// A request that names no client and keeps the TTL.
    #[must_use]
    pub fn new(resource: impl Into<Cow<'a, str>>, token: u64) -> Self {
        Self { resource: resource.into(), token, client_id: None, ttl_ms: None }
    }
}

impl<'a> Shape<'a> for Renew<'a> {
    const FIELDS: &'static [Field] = &[
        Field::required("resource", Kind::Text),
        Field::required("token", Kind::Count),
        Field::optional("client_id", Kind::Text),
        Field::optional("ttl_ms", Kind::Count),
    ];
}

/// The validity of a grant's lease after a renewal.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Renewed<'a> {
    /// The time until the lease may expire, in milliseconds on the service's clock.
    pub expires_in_ms: u64,
    /// The time for which the client may rely on the lease, in milliseconds from when it sent this
    /// request.
    pub valid_for_ms: u64,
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
}

impl Renewed<'_> {
    /// An answer without any of the optional fields.
    #[must_use]
    pub fn new(expires_in_ms: u64, valid_for_ms: u64) -> Self {
        Self {
            expires_in_ms,
            valid_for_ms,
            ended_grants: Vec::new(),
            draining_grants: Vec::new(),
            remaining_ms: None,
        }
    }
}

/// A grant that an operator is force-releasing. Renewals of its lease no longer extend it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DrainingGrant<'a> {
    /// The name of the lock.
    pub resource: Cow<'a, str>,
    /// The fencing token of the grant.
    #[schemars(schema_with = "schema::token")]
    pub token: u64,
    /// The time until the grant may expire, in milliseconds on the service's clock.
    pub expires_in_ms: u64,
    /// The time for which the client may use the lock, in milliseconds from when it sent this
    /// request.
    pub valid_for_ms: u64,
}

/// A grant that ended without its client releasing it, while its lease is still live.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EndedGrant<'a> {
    /// The name of the lock.
    pub resource: Cow<'a, str>,
    /// The fencing token of the grant.
    #[schemars(schema_with = "schema::token")]
    pub token: u64,
    /// The reason why the grant ended, such as `forced` or `passed_on`.
    pub how: Cow<'a, str>,
    /// The time when the grant ended.
    pub ended_at: Time,
}
