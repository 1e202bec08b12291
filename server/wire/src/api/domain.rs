//! `/v1/domains`: the settings of one domain.

use crate::api::parse::{Field, Kind, Shape, given};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// `GET /v1/domains`, or one item of it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Domain<'a> {
    /// Its name: the part before the first `/` of a resource, or `default`.
    pub domain: Cow<'a, str>,
    /// The limit on waiters per resource; absent if the service's limit applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue_max: Option<u64>,
    /// Changes with every change, and is the `ETag`: send it back in `If-Match`. Opaque.
    pub version: Cow<'a, str>,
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

impl<'a> Domain<'a> {
    /// A domain with the default settings.
    #[must_use]
    pub fn new(domain: impl Into<Cow<'a, str>>, version: impl Into<Cow<'a, str>>) -> Self {
        Self {
            domain: domain.into(),
            queue_max: None,
            version: version.into(),
            share: None,
            strict_latency: false,
            long_waits: false,
        }
    }
}

/// `DELETE /v1/domains?domain=`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DomainReset<'a> {
    /// Its name.
    pub domain: Cow<'a, str>,
    /// Always true: a domain without settings is an error.
    pub reset: bool,
}

/// `PUT /v1/domains?domain=`: replaces all settings of the domain.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SetDomain {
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

impl SetDomain {
    /// The largest `share`.
    pub const SHARE_MAX: u64 = 1_000;
}

impl<'a> Shape<'a> for SetDomain {
    const FIELDS: &'static [Field] = &[
        Field::optional("queue_max", Kind::Count),
        Field::optional("share", Kind::Count),
        Field::optional("strict_latency", Kind::Flag),
        Field::optional("long_waits", Kind::Flag),
    ];
}
