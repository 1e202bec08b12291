//! The released forms of [`crate::api::acquire`].

use crate::api::acquire::{HOLDING_FIELDS, is_zero};
use crate::api::parse::{Field, Kind, Shape, given, text};
use crate::api::{HexId, Metadata, Mode, Time, schema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

pub use crate::api::acquire::{Holding, PolicyVerdict};

/// Programs of released clients build an [`Acquire`] field by field, so it can gain none.
macro_rules! acquire {
    ($(#[$about:meta])* $name:ident { $($more:tt)* } $($field:expr),*) => {
        #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
        #[serde(deny_unknown_fields)]
        #[schemars(transform = schema::basis)]
        $(#[$about])*
        pub struct $name<'a> {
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
            $($more)*
        }

        impl<'a> Shape<'a> for $name<'a> {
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
                $($field,)*
            ];
        }
    };
}

acquire! {
    /// What is asked for, in a batch or alone.
    Acquire {}
}

acquire! {
    /// What is asked for.
    #[schemars(rename = "Acquire")]
    AcquireLock {
        /// Refuse at once, with `shed`, if the recent holds of the lock say that `wait_ms` is too
        /// short. It has no effect with `keep_place`.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pub shed_early: bool,
    }
    Field::optional("shed_early", Kind::Flag)
}

acquire! {
    /// What is asked for.
    #[schemars(rename = "Acquire", transform = schema::permits_are_shared)]
    #[non_exhaustive]
    AcquireRequest {
        /// Refuse at once, with `shed`, if the recent holds of the lock say that `wait_ms` is too
        /// short. It has no effect with `keep_place`.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        pub shed_early: bool,
        /// Makes a shared lock a semaphore: it is granted only while fewer than this many hold it.
        #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
        #[schemars(with = "u64", range(min = 1, max = crate::PERMITS_MAX))]
        pub permits: Option<u64>,
    }
    Field::optional("shed_early", Kind::Flag),
    Field::optional("permits", Kind::Count)
}

/// Builds one form of the request from the fields that it shares with another.
macro_rules! convert {
    ($asked:ident $(, $field:ident: $value:expr)*) => {
        Self {
            resource: $asked.resource,
            client_id: $asked.client_id,
            ttl_ms: $asked.ttl_ms,
            lease_id: $asked.lease_id,
            mode: $asked.mode,
            wait_ms: $asked.wait_ms,
            request_id: $asked.request_id,
            claim_ms: $asked.claim_ms,
            keep_place: $asked.keep_place,
            holding: $asked.holding,
            metadata: $asked.metadata,
            $($field: $value,)*
        }
    };
}

impl<'a> From<AcquireLock<'a>> for Acquire<'a> {
    fn from(asked: AcquireLock<'a>) -> Self {
        convert!(asked)
    }
}

impl<'a> From<AcquireRequest<'a>> for Acquire<'a> {
    fn from(asked: AcquireRequest<'a>) -> Self {
        convert!(asked)
    }
}

impl<'a> From<AcquireLock<'a>> for AcquireRequest<'a> {
    fn from(asked: AcquireLock<'a>) -> Self {
        convert!(asked, shed_early: asked.shed_early, permits: None)
    }
}

impl Acquire<'_> {
    /// The longest wait of one request, in milliseconds.
    pub const WAIT_MS_MAX: u64 = 60_000;
    /// The longest list of grants in `holding`.
    pub const HOLDING_MAX: usize = 256;
}

/// One client's hold on a lock, with its fencing token.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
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
}
