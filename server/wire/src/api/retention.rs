//! `/v1/retention`: how much history is kept.

use crate::api::Time;
use crate::api::parse::{Field, Kind, Shape, given};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Ends the warning on a list of grants that lacks some which the retention would keep.
pub const INCOMPLETE: &str = "may be missing from the history";

/// `GET /v1/retention`
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Retention {
    /// How many ended grants the cluster keeps.
    pub history_max: u64,
    /// For how long it keeps them.
    pub history_ms: u64,
    /// The leader's budget, beyond which it drops the oldest early; absent without one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history_max_bytes: Option<u64>,
    /// Grants that ended before this may be missing on the leader; absent if none is.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub complete_since: Option<Time>,
}

/// `POST /v1/retention`: a limit that is left out stays as it is.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SetRetention {
    /// How many ended grants to keep.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 9_007_199_254_740_991_u64))]
    pub history_max: Option<u64>,
    /// For how long to keep them.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1_000, max = 9_007_199_254_740_991_u64))]
    pub history_ms: Option<u64>,
    /// A lower limit deletes ended grants for good, and is refused without this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub delete_history: bool,
    /// The reason, for the audit log.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::api::schema::reason")]
    pub reason: Option<String>,
}

impl Shape<'_> for SetRetention {
    const FIELDS: &'static [Field] = &[
        Field::optional("history_max", Kind::Count),
        Field::optional("history_ms", Kind::Count),
        Field::optional("delete_history", Kind::Flag),
        Field::optional("reason", Kind::Text),
    ];
}
