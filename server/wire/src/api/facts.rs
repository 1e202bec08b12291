//! The *facts*: the inputs that a policy gets besides the request and the load, since version 0.2.0
//! of the policy interface. These are the types of `plugins/wit/0.2.0/policy.wit` as JSON, for
//! policy tests and for the records of denials.
//!
//! A caller *declares* the locks that it holds by listing them in the field `holding` of its
//! acquire. A *team* is all callers whose credentials are limited to the same resources.

use crate::api::parse::{Field, Kind, Shape, given};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Additional inputs of a policy, beyond the request and the load. Omitted fields are empty or 0.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct PolicyFacts {
    /// The locks that the caller declares it holds.
    pub holding: Vec<String>,
    /// The resource's most recently ended grant, if one is known.
    #[serde(deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "PreviousGrant")]
    pub previous: Option<PreviousGrant>,
    /// The time that the request has spent in the queue, in milliseconds.
    pub waited_ms: u64,
    /// The age of the grant that is being renewed, in milliseconds; 0 for an acquire.
    pub held_ms: u64,
    /// The number of semaphore permits that the request gives, if any.
    #[serde(deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "u16")]
    pub permits: Option<u16>,
}

impl Shape<'_> for PolicyFacts {
    const NESTED: bool = true;
    const FIELDS: &'static [Field] = &[
        Field::optional("holding", Kind::Texts),
        Field::optional("previous", Kind::Object(PREVIOUS_FIELDS)),
        Field::optional("waited_ms", Kind::Count),
        Field::optional("held_ms", Kind::Count),
        Field::optional("permits", Kind::UpTo(u16::MAX as u32)),
    ];
}

/// The end of an earlier grant. It does not name the holder, who may be of another team.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct PreviousGrant {
    /// The reason why the grant ended.
    pub how: crate::api::EndedHow,
    /// The time when the grant ended, in milliseconds since 1970.
    pub ended_ms: u64,
}

impl PreviousGrant {
    /// A grant that ended for the reason `how`, at `ended_ms`.
    #[must_use]
    pub fn new(how: crate::api::EndedHow, ended_ms: u64) -> Self {
        Self { how, ended_ms }
    }
}

const ENDINGS: &[&str] =
    &["released", "expired", "forced", "revoked", "passed_on", "restored", "cancelled"];
const PREVIOUS_FIELDS: &[Field] =
    &[Field::required("how", Kind::Choice(ENDINGS)), Field::required("ended_ms", Kind::Count)];
