//! `GET /v1/lock/why`: explains why a client waits for a lock, or would have to. The response has a
//! sentence for people, and the holders, waiters and limits behind it.
//!
//! A waiter has an *open request* while its HTTP request is still waiting for the response. Between
//! two such requests it can keep its place in the queue, and is then *detached*.

use crate::api::acquire::PolicyVerdict;
use crate::api::code::Code;
use crate::api::job::Run;
use crate::api::lock::{Holder, Waiter};
use crate::api::problem::CycleStep;
use crate::api::schema;
use crate::api::semaphore::Semaphore;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// An explanation of whether a client holds or waits for a lock, and of what blocks it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Why<'a> {
    /// The name of the lock.
    pub resource: Cow<'a, str>,
    /// The id of the client in question. Absent if the query named only an unknown request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_id: Option<Cow<'a, str>>,
    /// The id of the request in question, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request_id: Option<Cow<'a, str>>,
    /// The client's standing at this lock, such as holding it or waiting for it.
    pub state: WhyState,
    /// A human-readable explanation of the client's state.
    pub explanation: Cow<'a, str>,
    /// The error code that an exclusive acquire without a wait would get now, if any. If the client
    /// could not even join the queue, the code for an acquire with a wait.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<Code>,
    /// The client's fencing token. Absent unless it holds the lock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::token")]
    pub token: Option<u64>,
    /// The client's entry in the queue. Absent unless it waits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waiter: Option<Waiter<'a>>,
    /// The waiters ahead of the client, from the front of the queue; at most eight.
    pub ahead: Vec<Waiter<'a>>,
    /// The total number of waiters ahead of the client.
    pub ahead_total: usize,
    /// The holders of the lock, at most eight.
    pub holders: Vec<Holder<'a>>,
    /// The total number of the lock's holders.
    pub holders_total: usize,
    /// The limits that apply, and their usage.
    pub limits: Vec<Usage<'a>>,
    /// The deadlock cycle, if the client's wait for this lock is or would be part of one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cycle: Option<Vec<CycleStep<'a>>>,
    /// The policies' verdicts on the client's queued or granted request.
    pub policies: Vec<PolicyVerdict<'a>>,
    /// The predicted remaining wait of the client, or of a new exclusive request, in milliseconds.
    /// Absent if there is no wait, or the lock has no recent hold times to predict from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub predicted_wait_ms: Option<u64>,
    /// The semaphore's permits and slots. Absent unless a holder has a permit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub semaphore: Option<Semaphore>,
    /// The newest run of the lock's job. Absent unless the lock is free, and that run's period or
    /// at-least time makes it refuse some acquires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<Run<'a>>,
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
            state,
            explanation: explanation.into(),
            ..Self::default()
        }
    }
}

/// The state of a client with respect to a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum WhyState {
    /// The client holds the lock.
    Holds,
    /// The client is queued, and has an open request.
    Waits,
    /// The client's queue position is kept for a while, but it has no open request and so gets no
    /// grant.
    Detached,
    /// The client has no request, and the lock is free.
    #[default]
    Free,
    /// The client has no request, and would have to wait in the queue.
    WouldWait,
    /// The client has no request, and could not join the queue because a limit is reached.
    WouldBeRefused,
}

/// A limit and its usage.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Usage<'a> {
    /// The name of the setting that defines the limit.
    pub name: Cow<'a, str>,
    /// The amount in use, in the unit of the setting.
    pub used: u64,
    /// The limit, in the unit of the setting.
    pub max: u64,
}
