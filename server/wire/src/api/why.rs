//! `GET /v1/lock/why`: why a client waits, or would.

use crate::api::acquire::PolicyVerdict;
use crate::api::code::Code;
use crate::api::lock::{Holder, Waiter};
use crate::api::problem::CycleStep;
use crate::api::schema;
use crate::api::semaphore::Semaphore;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// Whether a client holds a resource or waits for it, and what blocks it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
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
    /// How many hold it.
    pub holders_total: usize,
    /// The limits that apply, and their usage.
    pub limits: Vec<Usage<'a>>,
    /// Who waits for whom, where a wait for this lock would never end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cycle: Option<Vec<CycleStep<'a>>>,
    /// What the policies said about the request that waits or holds.
    pub policies: Vec<PolicyVerdict<'a>>,
    /// How much longer it will wait, or how long an exclusive request would, by the recent holds of
    /// the lock. Absent if there is no wait, or no such history.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub predicted_wait_ms: Option<u64>,
    /// The `principal` of each of `holders`, in their order, for programs of release 0.4.0. Absent
    /// if all are anonymous.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub holder_principals: Vec<String>,
    /// Present while a holder has a permit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub semaphore: Option<Semaphore>,
}

impl<'a> Why<'a> {
    /// An answer that names no client, holder or waiter yet.
    #[must_use]
    pub fn new(
        resource: impl Into<Cow<'a, str>>,
        state: WhyState,
        explanation: impl Into<Cow<'a, str>>,
    ) -> Self {
        Self {
            resource: resource.into(),
            client_id: None,
            request_id: None,
            state,
            explanation: explanation.into(),
            code: None,
            token: None,
            waiter: None,
            ahead: Vec::new(),
            ahead_total: 0,
            holders: Vec::new(),
            holders_total: 0,
            limits: Vec::new(),
            cycle: None,
            policies: Vec::new(),
            predicted_wait_ms: None,
            holder_principals: Vec::new(),
            semaphore: None,
        }
    }
}

/// Where a client stands with a resource.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum WhyState {
    /// It holds the lock.
    Holds,
    /// It is queued, and a live request waits.
    Waits,
    /// Its place in line is kept for a while, but no live request waits: nothing is granted to it.
    Detached,
    /// It has no request; the lock is free.
    Free,
    /// It has no request; it would have to wait in the queue.
    WouldWait,
    /// It has no request; it could not even wait in the queue, because a bound is reached.
    WouldBeRefused,
}

/// A limit and its usage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Usage<'a> {
    /// The setting that bounds it.
    pub name: Cow<'a, str>,
    /// How much is used.
    pub used: u64,
    /// How much there may be.
    pub max: u64,
}
