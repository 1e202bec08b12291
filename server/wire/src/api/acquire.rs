//! `POST /v1/acquire-lock`: asks for a lock.

use crate::api::id::HexId;
use crate::api::metadata::Metadata;
use crate::api::mode::Mode;
use crate::api::parse::{Field, Kind, Shape, given, text};
use crate::api::schema;
use crate::api::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// What is asked for, in a batch or alone.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(transform = schema::basis, transform = schema::permits_are_shared)]
#[non_exhaustive]
pub struct Acquire<'a> {
    /// What to lock: 1 to 512 bytes.
    #[serde(borrow)]
    #[schemars(schema_with = "schema::resource")]
    pub resource: Cow<'a, str>,
    /// The id of the client: 1 to 256 bytes.
    #[serde(borrow)]
    #[schemars(schema_with = "schema::client_id")]
    pub client_id: Cow<'a, str>,
    /// Opens a lease for this grant alone, with this time to live. Either this or `lease_id`.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::duration_ms")]
    pub ttl_ms: Option<u64>,
    /// Attaches the grant to a lease that was opened before.
    #[serde(borrow, default, deserialize_with = "text", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::hex_id")]
    pub lease_id: Option<Cow<'a, str>>,
    /// The mode; exclusive by default.
    #[serde(default, skip_serializing_if = "Mode::is_exclusive")]
    pub mode: Mode,
    /// How long to wait in the queue, in milliseconds; 0 tries once.
    #[serde(default, skip_serializing_if = "is_zero")]
    #[schemars(range(max = 60_000))]
    pub wait_ms: u64,
    /// Makes the request safe to repeat: 1 to 128 bytes.
    #[serde(borrow, default, deserialize_with = "text", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::request_id")]
    pub request_id: Option<Cow<'a, str>>,
    /// The grant passes on unless a renewal or release arrives within this many milliseconds.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::duration_ms")]
    pub claim_ms: Option<u64>,
    /// Keep the place in line for a while when the wait ends without a grant.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_place: bool,
    /// What the client holds already, so that deadlocks can be detected.
    #[serde(borrow, default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256))]
    pub holding: Vec<Holding<'a>>,
    /// String pairs to attach.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Metadata<'a>>,
    /// Refuse at once, with `shed`, if the recent holds of the lock say that `wait_ms` is too
    /// short. It has no effect with `keep_place`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shed_early: bool,
    /// Makes a shared lock a semaphore: it is granted only while fewer than this many hold it.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "u64", range(min = 1, max = crate::api::PERMITS_MAX))]
    pub permits: Option<u64>,
}

impl<'a> Acquire<'a> {
    /// The longest wait of one request, in milliseconds.
    pub const WAIT_MS_MAX: u64 = 60_000;
    /// The longest list of grants in `holding`.
    pub const HOLDING_MAX: usize = 256;

    /// An exclusive request without a wait. It still needs `ttl_ms` or `lease_id`.
    #[must_use]
    pub fn new(resource: impl Into<Cow<'a, str>>, client_id: impl Into<Cow<'a, str>>) -> Self {
        Self {
            resource: resource.into(),
            client_id: client_id.into(),
            ttl_ms: None,
            lease_id: None,
            mode: Mode::Exclusive,
            wait_ms: 0,
            request_id: None,
            claim_ms: None,
            keep_place: false,
            holding: Vec::new(),
            metadata: None,
            shed_early: false,
            permits: None,
        }
    }
}

impl<'a> Shape<'a> for Acquire<'a> {
    const FIELDS: &'static [Field] = &[
        Field::required("resource", Kind::Text),
        Field::required("client_id", Kind::Text),
        Field::optional("ttl_ms", Kind::Count),
        Field::optional("lease_id", Kind::Text),
        Field::optional("mode", Kind::Choice(Mode::WORDS)),
        Field::optional("wait_ms", Kind::Count),
        Field::optional("request_id", Kind::Text),
        Field::optional("claim_ms", Kind::Count),
        Field::optional("keep_place", Kind::Flag),
        Field::optional("holding", Kind::Objects(HOLDING_FIELDS)),
        Field::optional("metadata", Kind::TextMap),
        Field::optional("shed_early", Kind::Flag),
        Field::optional("permits", Kind::Count),
    ];
}

pub(crate) const HOLDING_FIELDS: &[Field] =
    &[Field::required("resource", Kind::Text), Field::required("token", Kind::Count)];

/// A grant that the client says it holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Holding<'a> {
    /// The resource held.
    #[serde(borrow)]
    #[schemars(schema_with = "schema::resource")]
    pub resource: Cow<'a, str>,
    /// The token of that grant.
    #[schemars(schema_with = "schema::token")]
    pub token: u64,
}

/// A lock that was granted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Grant<'a> {
    /// The locked resource.
    pub resource: Cow<'a, str>,
    /// The fencing token, which storage compares. It strictly increases per resource.
    #[schemars(schema_with = "schema::token")]
    pub token: u64,
    /// The lease that the grant is attached to. Whoever knows it can end it.
    pub lease_id: HexId,
    /// The id of the holder.
    pub client_id: Cow<'a, str>,
    /// Exclusive or shared.
    pub mode: Mode,
    /// The time to live of the lease, in milliseconds.
    pub ttl_ms: u64,
    /// Milliseconds until the service may end it, by the service's clock.
    pub expires_in_ms: u64,
    /// Milliseconds for which the client may act, counted from the sending of this request.
    /// It includes the wait in line, so never count it from the answer.
    pub valid_for_ms: u64,
    /// What was left of `valid_for_ms` when the answer was made. Counted from the sending of the
    /// request it is always safe; counted from the answer, take off the time the answer travelled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remaining_ms: Option<u64>,
    /// When it was granted.
    pub granted_at: Time,
    /// How long this request waited.
    pub waited_ms: u64,
    /// What the policies said.
    pub policies: Vec<PolicyVerdict<'a>>,
    /// Of a semaphore: a number below `permits` that no other holder has at the same time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slot: Option<u16>,
    /// The `permits` of its request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub permits: Option<u16>,
}

impl<'a> Grant<'a> {
    /// A grant whose durations are still zero.
    #[must_use]
    pub fn new(
        resource: impl Into<Cow<'a, str>>,
        token: u64,
        lease_id: HexId,
        client_id: impl Into<Cow<'a, str>>,
        mode: Mode,
        granted_at: Time,
    ) -> Self {
        Self {
            resource: resource.into(),
            token,
            lease_id,
            client_id: client_id.into(),
            mode,
            ttl_ms: 0,
            expires_in_ms: 0,
            valid_for_ms: 0,
            remaining_ms: None,
            granted_at,
            waited_ms: 0,
            policies: Vec::new(),
            slot: None,
            permits: None,
        }
    }
}

/// What one policy said about a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PolicyVerdict<'a> {
    /// The policy's name.
    pub name: Cow<'a, str>,
    /// The version that was asked.
    pub version: Cow<'a, str>,
    /// `allow`, `adjust`, ...
    pub verdict: Cow<'a, str>,
    /// What the policy noted for operators; absent in the answer to an acquire.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<Cow<'a, str>>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde calls it with a reference")]
pub(crate) fn is_zero(number: &u64) -> bool {
    *number == 0
}
