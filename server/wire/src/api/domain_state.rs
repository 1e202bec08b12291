//! `GET /v1/domain-states`: what the leader knows about domains at this moment.

use crate::api::stats::LimitedKind;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The present state of some domains.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DomainStates {
    /// The named domain, or else the first 1,000 domains by name that are throttled or slow.
    pub items: Vec<DomainState>,
}

/// The present state of one domain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DomainState {
    /// The name of the domain.
    pub domain: String,
    /// The number of its live grants, without those of leader elections.
    pub holders: u64,
    /// Whether the domain is throttled, because it exceeds its share of an overloaded log.
    pub throttled: bool,
    /// Whether its holders are slow, with or without a hold target.
    pub slow: bool,
    /// The number of holders that its limited kinds admit together. Absent if no kind is limited.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holders_limit: Option<u64>,
    /// The kinds of callers that are limited, up to 16.
    pub kinds: Vec<LimitedKind>,
}
