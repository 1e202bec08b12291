//! The released forms of [`crate::api::history`].

use super::semaphore::WithSlot;
use crate::api::{Metadata, Mode, PolicyVerdict, Time, schema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

pub use crate::api::history::{EndedBy, EndedHow, GrantState};

/// A grant from its request to its end.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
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
}

/// The answer of `GET /v1/grants/search`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct GrantMatches<'a> {
    /// The last ended grant of each resource and client that matches, the highest token first.
    pub items: Vec<WithSlot<GrantRecord<'a>>>,
    /// More match than `limit`.
    pub more: bool,
    /// The time for a search ran out, so older names may be missing.
    pub timed_out: bool,
}
