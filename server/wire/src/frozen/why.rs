//! The released forms of [`crate::api::why`].

use super::lock::{Holder, Waiter};
use super::problem::CycleStep;
use crate::api::{Code, PolicyVerdict, schema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

pub use crate::api::why::{Usage, WhyState};

/// Whether a client holds a resource or waits for it, and what blocks it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Why<'a> {
    /// The resource.
    pub resource: Cow<'a, str>,
    /// The client asked about; absent if only a request was named and it is not known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_id: Option<Cow<'a, str>>,
    /// The request asked about.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request_id: Option<Cow<'a, str>>,
    /// Where it stands.
    pub state: WhyState,
    /// The same as a sentence for people.
    pub explanation: Cow<'a, str>,
    /// The code that an exclusive request without a wait would get now, or, where it could not
    /// even wait in the queue, one with a wait.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<Code>,
    /// The token, if it holds the lock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::token")]
    pub token: Option<u64>,
    /// Its place in line, if it waits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiter: Option<Waiter<'a>>,
    /// Those in line before it, nearest to the grant first; at most eight.
    pub ahead: Vec<Waiter<'a>>,
    /// How many wait in the queue before it.
    pub ahead_total: usize,
    /// At most eight of those who hold the lock.
    pub holders: Vec<Holder<'a>>,
    /// The number of holders.
    pub holders_total: usize,
    /// The limits that apply, and their usage.
    pub limits: Vec<Usage<'a>>,
    /// The deadlock cycle, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cycle: Option<Vec<CycleStep<'a>>>,
    /// What the policies said about the request that waits or holds.
    pub policies: Vec<PolicyVerdict<'a>>,
}

/// Whether a client holds a resource or waits for it, and what blocks it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Why")]
pub struct WhyWithWait<'a> {
    /// All but the prediction.
    #[serde(flatten)]
    pub why: Why<'a>,
    /// How much longer it will wait, or how long an exclusive request would, by the recent holds of
    /// the lock. Absent if there is no wait, or no such history.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub predicted_wait_ms: Option<u64>,
}
