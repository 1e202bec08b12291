//! `GET /v1/stale-holders`: the clients that have used a grant after its end, over all nodes. Such
//! a *stale holder* has typically paused for longer than its lease. The service notices it by a
//! late renewal or release, or by a *fence check*, in which storage asks whether the grant's token
//! is still current.

use crate::api::history::EndedHow;
use crate::api::schema;
use crate::api::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The stale holders in a window of time. A write that a database refused is not among them,
/// because the service is not told of it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct StaleHolders {
    /// The number of stale holders that match the filters, including those beyond `limit`.
    pub total: u64,
    /// Whether a node reached its limit and dropped records that may match, so that `total` is a
    /// lower bound.
    pub capped: bool,
    /// The stale holders, one per grant, most recently seen first. If there are more than `limit`,
    /// those of the most frequent domains, clients and resources are left out.
    pub items: Vec<StaleHolder>,
    /// The ids of the members that did not report.
    pub missing_nodes: Vec<u64>,
    /// The ids of the members whose record lacks a part of the period, because it began later or
    /// they crashed as leader.
    pub started_nodes: Vec<u64>,
}

/// A grant that was used after it had ended.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct StaleHolder {
    /// The name of the lock.
    pub resource: String,
    /// The fencing token of the grant.
    #[schemars(schema_with = "schema::token")]
    pub token: u64,
    /// The id of the client that held the grant.
    pub client_id: String,
    /// The reason why the grant ended.
    pub how: EndedHow,
    /// The time when the grant ended.
    pub ended_at: Time,
    /// The time when the ended grant was last used.
    pub at: Time,
    /// The time from the end of the grant to its last use, in milliseconds by the service's wall
    /// clocks.
    pub late_ms: u64,
    /// The number of attempts to renew the grant or its lease after the grant ended.
    pub renewals: u64,
    /// The number of attempts to release the grant or its lease after the grant ended.
    pub releases: u64,
    /// The number of fence checks that the grant's token failed.
    pub fence_checks: u64,
}

impl StaleHolder {
    /// A grant that has ended, with no use counted yet.
    #[must_use]
    pub fn new(resource: &str, token: u64, client_id: &str, how: EndedHow, ended_at: Time) -> Self {
        Self {
            resource: resource.to_owned(),
            token,
            client_id: client_id.to_owned(),
            how,
            ended_at,
            at: ended_at,
            late_ms: 0,
            renewals: 0,
            releases: 0,
            fence_checks: 0,
        }
    }
}
