//! `/v1/domains`: the settings of a *domain*, which is all resources whose names share the part
//! before the first `/`. They limit its queues and its slow holders, and set its share of the
//! service in an overload.
//!
//! A *hold time* is the time from a grant to its release. *Standby* workers wait for a lock in
//! order to take over from its holder. A *concern* is a warning for operators, which
//! `/v1/attention` lists.

use crate::api::parse::{Field, Kind, Shape, given};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::ops::RangeInclusive;

/// How many domains may have settings of their own.
pub const DOMAINS_MAX: usize = 4_096;

/// The settings of a domain: the resources whose names share the part before the first `/`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Domain<'a> {
    /// The name of the domain: the part before the first `/` of a resource, or `default`.
    pub domain: Cow<'a, str>,
    /// The limit on waiters per resource; absent if the service's limit applies.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue_max: Option<u64>,
    /// The version of the domain's settings. It is the `ETag` to send in `If-Match`. Opaque.
    pub version: Cow<'a, str>,
    /// The domain's weight in sharing capacity under overload. Absent if it is 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub share: Option<u64>,
    /// Whether the domain's latency gets extra protection while another domain floods the service,
    /// at that domain's cost.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub strict_latency: bool,
    /// Whether long waits are normal in this domain, as for standby workers, and so raise no
    /// concern or alert.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub long_waits: bool,
    /// The hold time above which the domain's holders are limited, in milliseconds. Absent if they
    /// are never limited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold_target_ms: Option<u64>,
}

impl<'a> Domain<'a> {
    /// A domain with the default settings.
    #[must_use]
    pub fn new(domain: impl Into<Cow<'a, str>>, version: impl Into<Cow<'a, str>>) -> Self {
        Self { domain: domain.into(), version: version.into(), ..Self::default() }
    }
}

/// The result of resetting a domain to the default settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DomainReset<'a> {
    /// The name of the domain.
    pub domain: Cow<'a, str>,
    /// Whether the domain was reset. Always true: a domain without settings is an error.
    pub reset: bool,
}

/// A request to replace all settings of a domain. An omitted field returns to its default, except
/// for `hold_target_ms`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SetDomain {
    /// The limit on waiters per resource, at least 1; default: the service's limit.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 4_294_967_295_u64))]
    pub queue_max: Option<u64>,
    /// The domain's weight in sharing capacity while the Raft log is overloaded. Default: 1.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1_000))]
    pub share: Option<u64>,
    /// Whether to keep the domain's latency within 1.2 times the usual, instead of twice, while
    /// another domain floods the service. The flooding domain then gets about an eighth of the Raft
    /// log's throughput instead of a third.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub strict_latency: bool,
    /// Whether long waits are normal in this domain, as for standby workers, and so raise no
    /// concern or alert.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub long_waits: bool,
    /// The longest hold time that is still of use, in milliseconds, from 50 to 3,600,000. While the
    /// domain's holders take longer, the service admits only as many as finish in this time. If it
    /// is omitted, the domain keeps its hold target; 0 removes the target.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(range(max = 3_600_000))]
    pub hold_target_ms: Option<u64>,
}

impl SetDomain {
    /// The allowed values of `hold_target_ms`, apart from 0. A shorter target would mostly measure
    /// the service's own commits, and not the holders.
    pub const HOLD_TARGET_MS: RangeInclusive<u64> = 50..=3_600_000;
    /// The largest `share`.
    pub const SHARE_MAX: u64 = 1_000;
}

impl<'a> Shape<'a> for SetDomain {
    const FIELDS: &'static [Field] = &[
        Field::optional("queue_max", Kind::Count),
        Field::optional("share", Kind::Count),
        Field::optional("strict_latency", Kind::Flag),
        Field::optional("long_waits", Kind::Flag),
        Field::optional("hold_target_ms", Kind::Count),
    ];
}
