//! `POST /v1/acquire-lock`: the request for a lock, and the *grant* that a successful request gets.
//!
//! Every grant belongs to a lease, and ends if that is not renewed within its time to live (TTL).
//! An acquire either opens a lease of its own with `ttl_ms`, or names an open one with `lease_id`.
//! The grant's *fencing token* is higher than that of every earlier grant, so that storage can
//! refuse the writes of an earlier holder.
//!
//! To detect a deadlock, the service must know which locks a waiting client holds. It knows those
//! on the same lease, and the client *declares* any others by listing them in `holding`. To *shed*
//! a request is to refuse it because of load, so that the client can retry later.

use crate::api::id::HexId;
use crate::api::job::RunRequest;
use crate::api::metadata::Metadata;
use crate::api::mode::Mode;
use crate::api::parse::{Field, Kind, Shape, given, object, text};
use crate::api::schema;
use crate::api::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// A request to acquire a lock.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(transform = schema::basis, transform = schema::permits_are_shared)]
#[non_exhaustive]
pub struct Acquire<'a> {
    /// The name of the resource to lock: 1 to 512 bytes.
    #[serde(borrow)]
    #[schemars(schema_with = "schema::resource")]
    pub resource: Cow<'a, str>,
    /// The id of the client: 1 to 256 bytes.
    #[serde(borrow)]
    #[schemars(schema_with = "schema::client_id")]
    pub client_id: Cow<'a, str>,
    /// The time to live of a new lease for this grant alone, in milliseconds. Give either `ttl_ms`
    /// or `lease_id`.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::duration_ms")]
    pub ttl_ms: Option<u64>,
    /// The id of an open lease to attach the grant to. Give either `ttl_ms` or `lease_id`.
    #[serde(borrow, default, deserialize_with = "text", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::hex_id")]
    pub lease_id: Option<Cow<'a, str>>,
    /// The lock mode. Default: `exclusive`.
    #[serde(default, skip_serializing_if = "Mode::is_exclusive")]
    pub mode: Mode,
    /// The longest time to wait in the queue, in milliseconds. The default, 0, tries once.
    #[serde(default, skip_serializing_if = "is_zero")]
    #[schemars(range(max = 60_000))]
    pub wait_ms: u64,
    /// An idempotency key, which makes the request safe to retry: 1 to 128 bytes.
    #[serde(borrow, default, deserialize_with = "text", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::request_id")]
    pub request_id: Option<Cow<'a, str>>,
    /// The time in which the client must confirm the grant with a renewal or release, in
    /// milliseconds. Otherwise the lock passes to the next waiter.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::duration_ms")]
    pub claim_ms: Option<u64>,
    /// Whether to keep the queue position for a while when the wait ends without a grant, so that a
    /// retry with the same `request_id` resumes it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_place: bool,
    /// The grants that the client already holds, declared for deadlock detection.
    #[serde(borrow, default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256))]
    pub holding: Vec<Holding<'a>>,
    /// Key-value strings to attach to the grant.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Metadata<'a>>,
    /// Whether to refuse at once, with `shed`, if the lock's recent hold times predict a wait
    /// longer than `wait_ms`. It has no effect with `keep_place`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shed_early: bool,
    /// The number of permits, which makes a shared lock a semaphore: the request is granted only
    /// while the lock has fewer holders than this.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "u64", range(min = 1, max = crate::api::PERMITS_MAX))]
    pub permits: Option<u64>,
    /// The longest time for which holding this lock is still of use, in milliseconds. While most
    /// callers with the same target and a like wait hold their locks for longer, only as many are
    /// admitted as finish in time. Default: the domain's `hold_target_ms`.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "u64", range(min = 50, max = 3_600_000))]
    pub hold_target_ms: Option<u64>,
    /// The run of a scheduled job that the lock is for. It cannot be combined with a wait, a shared
    /// lock, `lease_id` or `claim_ms`, and no hold target applies to it.
    #[serde(borrow, default, deserialize_with = "object", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "RunRequest<'_>")]
    pub job: Option<Box<RunRequest<'a>>>,
}

impl<'a> Acquire<'a> {
    /// The longest wait of one request, in milliseconds.
    pub const WAIT_MS_MAX: u64 = 60_000;
    /// The longest list of grants in `holding`.
    pub const HOLDING_MAX: usize = 256;

    /// An exclusive request without a wait. It still needs `ttl_ms` or `lease_id`.
    #[must_use]
    pub fn new(resource: impl Into<Cow<'a, str>>, client_id: impl Into<Cow<'a, str>>) -> Self {
        Self { resource: resource.into(), client_id: client_id.into(), ..Self::default() }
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
        Field::optional("hold_target_ms", Kind::Count),
        Field::optional("job", Kind::Object(RunRequest::FIELDS)),
    ];
}

pub(crate) const HOLDING_FIELDS: &[Field] =
    &[Field::required("resource", Kind::Text), Field::required("token", Kind::Count)];

/// A grant that the client says it holds.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Holding<'a> {
    /// The name of the lock.
    #[serde(borrow)]
    #[schemars(schema_with = "schema::resource")]
    pub resource: Cow<'a, str>,
    /// The fencing token of the grant.
    #[schemars(schema_with = "schema::token")]
    pub token: u64,
}

/// One client's hold on a lock, with its fencing token.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Grant<'a> {
    /// The name of the lock.
    pub resource: Cow<'a, str>,
    /// The fencing token, which storage compares. It strictly increases per resource.
    #[schemars(schema_with = "schema::token")]
    pub token: u64,
    /// The id of the lease that the grant is attached to. Keep it private: it is used to end the
    /// lease.
    pub lease_id: HexId,
    /// The client id of the holder.
    pub client_id: Cow<'a, str>,
    /// The lock mode: exclusive or shared.
    pub mode: Mode,
    /// The time to live of the lease, in milliseconds.
    pub ttl_ms: u64,
    /// The time until the lease may expire, in milliseconds on the service's clock.
    pub expires_in_ms: u64,
    /// The time for which the client may use the lock, in milliseconds from when it sent this
    /// request. It includes the wait in the queue, so never count it from the response.
    pub valid_for_ms: u64,
    /// The part of `valid_for_ms` that was left when the response was made, in milliseconds.
    /// Counting it from when the request was sent is always safe. To count it from the response,
    /// subtract the response's time in transit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remaining_ms: Option<u64>,
    /// The time when the lock was granted.
    pub granted_at: Time,
    /// The time that this request waited in the queue, in milliseconds.
    pub waited_ms: u64,
    /// The policies' verdicts on the acquire request. Empty if no policy evaluated it.
    pub policies: Vec<PolicyVerdict<'a>>,
    /// The semaphore slot: a number below `permits` that no other holder has at the same time.
    /// Absent unless the request gave `permits`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slot: Option<u16>,
    /// The number of semaphore permits that the acquire request gave, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub permits: Option<u16>,
}

impl<'a> Grant<'a> {
    /// A grant without the optional fields. Its durations are zero, and the caller must set them.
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
            granted_at,
            ..Self::default()
        }
    }
}

/// The verdict of one policy on a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct PolicyVerdict<'a> {
    /// The policy's name.
    pub name: Cow<'a, str>,
    /// The version of the policy that evaluated the request.
    pub version: Cow<'a, str>,
    /// The policy's verdict, such as `allow` or `adjust`.
    pub verdict: Cow<'a, str>,
    /// The policy's notes for operators. Absent in the response to an acquire.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<Cow<'a, str>>,
}

impl<'a> PolicyVerdict<'a> {
    /// A verdict without notes.
    #[must_use]
    pub fn new(
        name: impl Into<Cow<'a, str>>,
        version: impl Into<Cow<'a, str>>,
        verdict: impl Into<Cow<'a, str>>,
    ) -> Self {
        Self {
            name: name.into(),
            version: version.into(),
            verdict: verdict.into(),
            notes: Vec::new(),
        }
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde calls it with a reference")]
fn is_zero(number: &u64) -> bool {
    *number == 0
}
