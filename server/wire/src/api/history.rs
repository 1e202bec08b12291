//! `GET /v1/grants`: the live grants, and the ended ones that the history still has. A *grant* is
//! one client's hold on a lock, and is identified by its fencing token.

use crate::api::acquire::PolicyVerdict;
use crate::api::metadata::Metadata;
use crate::api::mode::Mode;
use crate::api::release::WorkOutcome;
use crate::api::schema;
use crate::api::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// The record of a live or ended grant.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct GrantRecord<'a> {
    /// The name of the lock.
    pub resource: Cow<'a, str>,
    /// The fencing token of the grant.
    #[schemars(schema_with = "schema::token")]
    pub token: u64,
    /// The client id of the holder.
    pub client_id: Cow<'a, str>,
    /// The holder's authenticated identity.
    pub principal: Cow<'a, str>,
    /// The lock mode: exclusive or shared.
    pub mode: Mode,
    /// The state of a grant: live or ended.
    pub state: GrantState,
    /// The time when the lock was requested.
    pub asked_at: Time,
    /// The time when the lock was granted.
    pub granted_at: Time,
    /// The time when the grant ended. Absent while it is live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<Time>,
    /// The reason why the grant ended. Absent while it is live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub how: Option<EndedHow>,
    /// The outcome of the work. Absent unless the release gave one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcome: Option<WorkOutcome>,
    /// The exit code of the work. Absent unless the release gave one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<u8>,
    /// The time until the grant's lease may expire, in milliseconds. Absent once the grant has
    /// ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_in_ms: Option<u64>,
    /// Whether an operator is force-releasing the live grant, so that it can no longer be renewed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub draining: bool,
    /// Whether the grant was valid at the time `at`. Present only if the query gives `at` and
    /// `token`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub valid: Option<bool>,
    /// The policies' verdicts on the acquire request. Empty if no policy evaluated it.
    pub policies: Vec<PolicyVerdict<'a>>,
    /// The metadata of the acquire request, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Metadata<'a>>,
    /// The metadata of the holder's lease, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease_metadata: Option<Metadata<'a>>,
    /// The IP address that the request came from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<Cow<'a, str>>,
    /// The time of the last renewal. Absent if the leader (for an ended grant, the leader at its
    /// end) had received none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub renewed_at: Option<Time>,
    /// The operator who force-released or revoked the grant. Absent otherwise, and once the audit
    /// record is dropped.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_by: Option<EndedBy<'a>>,
    /// The semaphore slot: a number below `permits` that no other holder has at the same time.
    /// Absent unless the request gave `permits`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slot: Option<u16>,
    /// The number of semaphore permits that the acquire request gave, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub permits: Option<u16>,
}

impl<'a> GrantRecord<'a> {
    /// A live grant that did not have to wait.
    #[must_use]
    pub fn new(
        resource: impl Into<Cow<'a, str>>,
        token: u64,
        client_id: impl Into<Cow<'a, str>>,
        principal: impl Into<Cow<'a, str>>,
        mode: Mode,
        granted_at: Time,
    ) -> Self {
        Self {
            resource: resource.into(),
            token,
            client_id: client_id.into(),
            principal: principal.into(),
            mode,
            asked_at: granted_at,
            granted_at,
            ..Self::default()
        }
    }
}

/// The result of a search in the grant history.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct GrantMatches<'a> {
    /// The last ended grant of each resource and client that matches, the highest token first.
    pub items: Vec<GrantRecord<'a>>,
    /// Whether more grants match than `limit` allows.
    pub more: bool,
    /// Whether the search timed out, so that older matches may be missing.
    pub timed_out: bool,
}

/// The operator who ended a grant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EndedBy<'a> {
    /// The operator's authenticated identity.
    pub principal: Cow<'a, str>,
    /// The address that the operator's request came from.
    pub source: Cow<'a, str>,
    /// The reason that the operator gave.
    pub reason: Cow<'a, str>,
}

/// The state of a grant: live or ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum GrantState {
    /// The grant is still held.
    #[default]
    Live,
    /// The grant has ended.
    Ended,
}

words! {
    /// The reason why the grant ended.
    EndedHow {
        /// The holder released the lock.
        Released = "released",
        /// The grant expired.
        Expired = "expired",
        /// An operator force-released the lock.
        Forced = "forced",
        /// An operator revoked the grant's lease.
        Revoked = "revoked",
        /// The client did not confirm the grant within `claim_ms`.
        PassedOn = "passed_on",
        /// A restore or recovery ended the grant.
        Restored = "restored",
        /// The wait was cancelled.
        Cancelled = "cancelled",
    }
}
