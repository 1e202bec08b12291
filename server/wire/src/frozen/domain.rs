//! The released forms of [`crate::api::domain`].

use crate::api::parse::{Field, Kind, Shape, given};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

pub use crate::api::domain::DomainReset;

/// The part of [`DomainSettings`] that release 0.2.0 knows.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Domain<'a> {
    /// Its name: the part before the first `/` of a resource, or `default`.
    pub domain: Cow<'a, str>,
    /// The limit on waiters per resource; absent if the service's limit applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue_max: Option<u64>,
    /// Changes with every change, and is the `ETag`: send it back in `If-Match`. Opaque.
    pub version: Cow<'a, str>,
}

/// `GET /v1/domains`, or one item of it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Domain")]
pub struct DomainSettings<'a> {
    /// Its name, version and queue.
    #[serde(flatten)]
    pub domain: Domain<'a>,
    /// Its weight among the domains under overload; absent where that is 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub share: Option<u64>,
    /// Its latency rises less while another domain floods, at that domain's cost.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub strict_latency: bool,
    /// Long waits are normal here, and raise no alert.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub long_waits: bool,
}

/// The part of [`SetDomainSettings`] that release 0.2.0 knows.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SetDomain {
    /// The limit on waiters per resource, at least 1; default: the service's limit.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 4_294_967_295_u64))]
    pub queue_max: Option<u64>,
}

impl<'a> Shape<'a> for SetDomain {
    const FIELDS: &'static [Field] = &[Field::optional("queue_max", Kind::Count)];
}

/// `PUT /v1/domains?domain=`: replaces all settings of the domain.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "SetDomain")]
pub struct SetDomainSettings {
    /// The limit on waiters per resource, at least 1; default: the service's limit.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 4_294_967_295_u64))]
    pub queue_max: Option<u64>,
    /// Its weight among the domains while the Raft log is overloaded; default: 1.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000))]
    pub share: Option<u64>,
    /// Keeps its latency during a flood within 1.2 times the usual instead of twice. The flood then
    /// gets about an eighth of the log instead of a third.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub strict_latency: bool,
    /// Long waits are normal here, as those of standby workers. They raise no concern and no alert.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub long_waits: bool,
}

impl SetDomainSettings {
    /// The largest `share`.
    pub const SHARE_MAX: u64 = 1_000;
}

impl<'a> Shape<'a> for SetDomainSettings {
    const FIELDS: &'static [Field] = &[
        Field::optional("queue_max", Kind::Count),
        Field::optional("share", Kind::Count),
        Field::optional("strict_latency", Kind::Flag),
        Field::optional("long_waits", Kind::Flag),
    ];
}
