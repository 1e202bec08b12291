//! `POST /v1/release-lock`: ends a grant, so that the next waiter can have the lock. The request is
//! safe to retry: a second release succeeds too, and says that it has released nothing.

use crate::api::job::RunRequest;
use crate::api::parse::{Field, Kind, Shape, given, text};
use crate::api::schema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// A request to release a lock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Release<'a> {
    /// The name of the lock.
    #[serde(borrow)]
    #[schemars(schema_with = "schema::resource")]
    pub resource: Cow<'a, str>,
    /// The fencing token of the grant.
    #[schemars(schema_with = "schema::token")]
    pub token: u64,
    /// The id of the client. If given, it must be that of the holder.
    #[serde(borrow, default, deserialize_with = "text", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::client_id")]
    pub client_id: Option<Cow<'a, str>>,
    /// The outcome of the work under the lock. Only the first release of a grant records one.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "WorkOutcome")]
    pub outcome: Option<WorkOutcome>,
    /// The exit code of the process that did the work. It needs `outcome`.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "u64", range(max = 255))]
    pub exit_code: Option<u64>,
    /// The value that replaces the acquire's `job.at_least_ms`, counted from the grant. It has no
    /// effect unless the grant is a run of a job.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "u64", range(max = RunRequest::DURATION_MS_MAX))]
    pub at_least_ms: Option<u64>,
}

words! {
    /// The outcome of the work under a lock, according to its holder.
    WorkOutcome {
        /// The work is done.
        Succeeded = "succeeded",
        /// The work has failed, or was not finished.
        Failed = "failed",
    }
}

impl WorkOutcome {
    /// The outcome with its exit code, as in `failed with exit code 3`. The code 0 is left out.
    #[must_use]
    pub fn describe(self, exit_code: Option<u8>) -> String {
        match exit_code {
            Some(code @ 1..) => format!("{self} with exit code {code}"),
            _ => self.to_string(),
        }
    }
}

impl<'a> Release<'a> {
    /// The header that stands for `outcome`. A node of release 0.8.0 refuses that field, but ignores
    /// the header.
    pub const OUTCOME_HEADER: &'static str = "Work-Outcome";
    /// The header that stands for `exit_code`.
    pub const EXIT_CODE_HEADER: &'static str = "Work-Exit-Code";

    /// A request that names no client.
    #[must_use]
    pub fn new(resource: impl Into<Cow<'a, str>>, token: u64) -> Self {
        let resource = resource.into();
        Self { resource, token, client_id: None, outcome: None, exit_code: None, at_least_ms: None }
    }
}

impl<'a> Shape<'a> for Release<'a> {
    const FIELDS: &'static [Field] = &[
        Field::required("resource", Kind::Text),
        Field::required("token", Kind::Count),
        Field::optional("client_id", Kind::Text),
        Field::optional("outcome", Kind::Choice(WorkOutcome::WORDS)),
        Field::optional("exit_code", Kind::Count),
        Field::optional("at_least_ms", Kind::Count),
    ];
}

/// The result of the release.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Released {
    /// Whether this request released the grant.
    pub released: bool,
    /// The reason why nothing was released. Absent if `released` is true.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<NotReleased>,
}

impl Released {
    /// The answer to the request that released the grant.
    #[must_use]
    pub fn now() -> Self {
        Self { released: true, reason: None }
    }

    /// The answer to a request for a grant that the caller had already released.
    #[must_use]
    pub fn already() -> Self {
        Self { released: false, reason: Some(NotReleased::AlreadyReleased) }
    }
}

/// The reason why a release request ended no grant.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum NotReleased {
    /// The caller had already released the grant.
    AlreadyReleased,
}
