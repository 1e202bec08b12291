//! The body of every error response: a *problem* in the format of RFC 9457,
//! `application/problem+json`. Programs branch on its `code`, and people read its `detail`.
//!
//! To *shed* a request is to refuse it because of load, so that the client can retry later. A
//! *binding* applies a policy to a set of resources.

use crate::api::code::Code;
use crate::api::job::Run;
use crate::api::lock::Holder;
use crate::api::schema;
use crate::api::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// An error response. The `code` determines which optional fields are present.
#[derive(Debug, Clone, PartialEq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Problem<'a> {
    /// The URI of the error type: `urn:leasehold:problem:` followed by the code.
    #[serde(rename = "type")]
    pub kind: Cow<'a, str>,
    /// A short summary of the error type, the same at every occurrence.
    pub title: Cow<'a, str>,
    /// The HTTP status of the response, or of the operation in a batch.
    #[schemars(range(min = 200, max = 599))]
    pub status: u16,
    /// The machine-readable error code.
    pub code: Code,
    /// A human-readable explanation of this occurrence of the error.
    pub detail: Cow<'a, str>,
    /// The id that identifies the request in logs. Absent for an operation in a batch.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trace_id: Option<Cow<'a, str>>,
    /// The name of the invalid field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub field: Option<Cow<'a, str>>,
    /// A human-readable description of the values that `field` allows.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allowed: Option<Cow<'a, str>>,
    /// The lowest allowed value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub min: Option<u64>,
    /// The highest allowed value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max: Option<u64>,
    /// The input that the server expects: content types, a precondition or a size limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expected: Option<Cow<'a, str>>,
    /// The name of the policy that caused the error, if one did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<Cow<'a, str>>,
    /// The version of the policy that caused the error, if one did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<Cow<'a, str>>,
    /// The policy's own machine-readable code for the denial.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason_code: Option<Cow<'a, str>>,
    /// The cause in more detail than `code` gives, such as the limit that was reached, the policy's
    /// message, or `never_issued` for an unknown token.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<Cow<'a, str>>,
    /// The domain that the problem is about, such as one whose budget is used up.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub domain: Option<Cow<'a, str>>,
    /// The holders of the lock, at most eight.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holders: Option<Vec<Holder<'a>>>,
    /// The total number of the lock's holders.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub holders_total: Option<usize>,
    /// The number of waiters in the lock's queue.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub queue_length: Option<usize>,
    /// The time that the client waited, in milliseconds, over all requests that kept its queue
    /// position.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waited_ms: Option<u64>,
    /// The position in the queue when the wait ended, from 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub position: Option<usize>,
    /// The deadlock cycle, starting with the caller. Present only with `would_deadlock`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cycle: Option<Vec<CycleStep<'a>>>,
    /// The reason why the grant or lease ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub how: Option<Cow<'a, str>>,
    /// The time when the grant or lease ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ended_at: Option<Time>,
    /// The token that the problem is about, such as that of a grant that has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::token")]
    pub token: Option<u64>,
    /// The current version of the object, if a precondition failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub current: Option<Cow<'a, str>>,
    /// The request id to use for a retry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub request_id: Option<Cow<'a, str>>,
    /// The delay before a retry, in milliseconds. The `Retry-After` header gives it in whole
    /// seconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_after_ms: Option<u64>,
    /// The binding through which `policy` refused the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub binding: Option<Cow<'a, str>>,
    /// The run that the acquire would repeat. Present only with the reason `already_ran`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub run: Option<Box<Run<'a>>>,
    /// The faults of an uploaded policy, or of the settings that a policy has refused. Present only
    /// with `invalid_policy`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<PolicyProblem>,
}

impl<'a> Problem<'a> {
    /// The `reason` of a `held` for a free lock whose job has already run.
    pub const ALREADY_RAN: &'static str = "already_ran";
    /// The `reason` of a 403 for a request that came without TLS.
    pub const TLS: &'static str = "tls";
    /// The `reason` of an `invalid_policy` for settings that work only if the binding evaluates
    /// renewals.
    pub const NEEDS_ON_RENEW: &'static str = "needs_on_renew";
    /// The `reason` of a 404 for a path that the API does not have.
    pub const NO_ROUTE: &'static str = "no_route";
    /// The `reason` of a 429 for a request that a policy allows only later.
    pub const NOT_YET: &'static str = "not_yet";
    /// The `reason` of a 429 for a request that is shed because holders are slow.
    pub const HOLDERS: &'static str = "holders";
    /// The `reason` of a 429 that only delays an acquire, because holders have stopped releasing.
    pub const HOLDERS_STALLED: &'static str = "holders_stalled";

    /// Whether a policy has refused the request until a later time. That is really a denial. It is
    /// sent with the code `shed`, like a refusal for load, only so that clients retry.
    #[must_use]
    pub fn is_not_yet(&self) -> bool {
        self.code == Code::Shed && self.reason.as_deref() == Some(Self::NOT_YET)
    }

    /// Whether an acquire is only delayed, because holders have stopped releasing. Its client comes
    /// back within its wait, so this counts as no refusal.
    #[must_use]
    pub fn is_delay(&self) -> bool {
        self.code == Code::Shed && self.reason.as_deref() == Some(Self::HOLDERS_STALLED)
    }

    /// The name of this problem in metrics and messages: its code, `not_yet` if
    /// [`Problem::is_not_yet`] holds, or `delayed` if [`Problem::is_delay`] does.
    #[must_use]
    pub fn outcome(&self) -> &'static str {
        if self.is_not_yet() {
            Self::NOT_YET
        } else if self.is_delay() {
            "delayed"
        } else {
            self.code.as_str()
        }
    }

    /// A problem without any of the optional fields.
    #[must_use]
    pub fn new(status: u16, code: Code, detail: impl Into<Cow<'a, str>>) -> Self {
        Self {
            kind: Cow::Borrowed(code.urn()),
            title: Cow::Borrowed(code.title()),
            status,
            code,
            detail: detail.into(),
            ..Self::default()
        }
    }

    /// Sets `reason`.
    #[must_use]
    pub fn with_reason(mut self, reason: impl Into<Cow<'a, str>>) -> Self {
        self.reason = Some(reason.into());
        self
    }

    /// Sets `field`.
    #[must_use]
    pub fn with_field(mut self, field: impl Into<Cow<'a, str>>) -> Self {
        self.field = Some(field.into());
        self
    }

    /// Sets `max`.
    #[must_use]
    pub fn with_max(mut self, max: u64) -> Self {
        self.max = Some(max);
        self
    }

    /// Sets `retry_after_ms`.
    #[must_use]
    pub fn with_retry_after_ms(mut self, after_ms: u64) -> Self {
        self.retry_after_ms = Some(after_ms);
        self
    }
}

/// One fault of an uploaded policy, or of a policy's setting.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct PolicyProblem {
    /// The key of the setting. Absent for a fault of an upload.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub setting: Option<String>,
    /// The number of the item that `line` refers to, from 1. Present only if the setting is a list.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rule: Option<usize>,
    /// The line in the setting's text, from 1. Absent if the policy names no position.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub line: Option<usize>,
    /// The position in that line, in Unicode code points from 1. Present only with `line`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub column: Option<usize>,
    /// A human-readable description of the fault, without the setting and the position.
    pub message: String,
}

impl PolicyProblem {
    /// The line that has the fault, and the index of the faulty character in it. `text` is the
    /// setting's text, or its item `rule`. The index is past the end if something is missing there.
    #[must_use]
    pub fn place_in<'t>(&self, text: &'t str) -> Option<(&'t str, usize)> {
        let line = text.split('\n').nth(self.line?.checked_sub(1)?)?;
        Some((line, self.column?.checked_sub(1)?))
    }
}

/// One waiting client in a deadlock cycle.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct CycleStep<'a> {
    /// The id of the waiting client.
    pub client_id: Cow<'a, str>,
    /// The lock that this client waits for.
    pub resource: Cow<'a, str>,
    /// The authenticated identity of the waiting client. Absent if that is anonymous, or if
    /// `resource` is outside the caller's scope.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub principal: Option<Cow<'a, str>>,
}

impl<'a> CycleStep<'a> {
    /// A waiting client without a principal.
    #[must_use]
    pub fn new(client_id: impl Into<Cow<'a, str>>, resource: impl Into<Cow<'a, str>>) -> Self {
        Self { client_id: client_id.into(), resource: resource.into(), principal: None }
    }
}
