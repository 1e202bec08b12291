//! `GET /v1/grants`: every grant that is live or remembered, newest first.

use crate::api::acquire::PolicyVerdict;
use crate::api::metadata::Metadata;
use crate::api::mode::Mode;
use crate::api::schema;
use crate::api::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// A grant from its request to its end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct GrantRecord<'a> {
    /// What is or was held.
    pub resource: Cow<'a, str>,
    /// Its token.
    #[schemars(schema_with = "schema::token")]
    pub token: u64,
    /// The id of the holder.
    pub client_id: Cow<'a, str>,
    /// The holder's authenticated identity.
    pub principal: Cow<'a, str>,
    /// Exclusive or shared.
    pub mode: Mode,
    /// Whether it is live or has ended.
    pub state: GrantState,
    /// When it was asked for.
    pub asked_at: Time,
    /// When it was granted.
    pub granted_at: Time,
    /// When it ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<Time>,
    /// How it ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub how: Option<EndedHow>,
    /// Milliseconds until its lease may end, if it is live.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_in_ms: Option<u64>,
    /// Whether it was valid at the time that the request asks about (`at`), with a `token`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub valid: Option<bool>,
    /// What the policies said.
    pub policies: Vec<PolicyVerdict<'a>>,
    /// What the client attached.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Metadata<'a>>,
    /// What the client attached to its lease.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease_metadata: Option<Metadata<'a>>,
    /// The IP address that the request came from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<Cow<'a, str>>,
    /// The last renewal; absent if the leader, now or at its end, had received none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub renewed_at: Option<Time>,
    /// The operator who forced or revoked it, while the audit has that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_by: Option<EndedBy<'a>>,
    /// Of a semaphore: a number below `permits` that no other holder has at the same time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub slot: Option<u16>,
    /// The `permits` of its request.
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
            state: GrantState::Live,
            asked_at: granted_at,
            granted_at,
            ended_at: None,
            how: None,
            expires_in_ms: None,
            valid: None,
            policies: Vec::new(),
            metadata: None,
            lease_metadata: None,
            address: None,
            renewed_at: None,
            ended_by: None,
            slot: None,
            permits: None,
        }
    }
}

/// The answer of `GET /v1/grants/search`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct GrantMatches<'a> {
    /// The last ended grant of each resource and client that matches, the highest token first.
    pub items: Vec<GrantRecord<'a>>,
    /// More match than `limit`.
    pub more: bool,
    /// The time for a search ran out, so older names may be missing.
    pub timed_out: bool,
}

/// The operator who ended a grant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct EndedBy<'a> {
    /// Who.
    pub principal: Cow<'a, str>,
    /// From which address.
    pub source: Cow<'a, str>,
    /// Why.
    pub reason: Cow<'a, str>,
}

/// Whether a grant is still held.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum GrantState {
    /// It is held.
    Live,
    /// It is over.
    Ended,
}

/// How a grant ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum EndedHow {
    /// Its holder released it.
    Released,
    /// Its deadline passed.
    Expired,
    /// An operator ended it.
    Forced,
    /// Its lease was ended by an operator.
    Revoked,
    /// Nobody claimed it within the window.
    PassedOn,
    /// A restore or recovery ended it.
    Restored,
    /// The wait was cancelled.
    Cancelled,
}
