//! The released forms of [`crate::api::rehearsal`].

use crate::api::parse::{Field, Kind, Shape, given};
use crate::api::{PolicyFacts, PolicyLoad, PolicyRequest, Settings};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::ops::Deref;

pub use crate::api::rehearsal::{
    Backtest, BacktestChange, Coverage, CoverageGap, PolicyTested, RefusedRequest, VerdictCounts,
};

/// A [`TestPolicyWithFacts`] without facts.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TestPolicy {
    /// What is asked for.
    pub request: PolicyRequest,
    /// How busy things are; default: idle.
    #[serde(default)]
    pub load: PolicyLoad,
    /// The settings of the policy.
    #[serde(default)]
    pub settings: Settings,
}

impl Shape<'_> for TestPolicy {
    const NESTED: bool = true;
    const FIELDS: &'static [Field] = &[
        Field::required("request", Kind::Object(PolicyRequest::FIELDS)),
        Field::optional("load", Kind::Object(PolicyLoad::FIELDS)),
        Field::optional("settings", Kind::Settings),
    ];
}

/// `POST /v1/policies/{name}/versions/{version}/test`
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "TestPolicy")]
#[non_exhaustive]
pub struct TestPolicyWithFacts {
    /// What is asked for.
    pub request: PolicyRequest,
    /// How busy things are; default: idle.
    #[serde(default)]
    pub load: PolicyLoad,
    /// The settings of the policy.
    #[serde(default)]
    pub settings: Settings,
    /// What else the policy can learn; default: nothing.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "PolicyFacts")]
    pub facts: Option<PolicyFacts>,
}

impl From<TestPolicy> for TestPolicyWithFacts {
    fn from(TestPolicy { request, load, settings }: TestPolicy) -> Self {
        Self { request, load, settings, facts: None }
    }
}

impl Shape<'_> for TestPolicyWithFacts {
    const NESTED: bool = true;
    const FIELDS: &'static [Field] = &[
        Field::required("request", Kind::Object(PolicyRequest::FIELDS)),
        Field::optional("load", Kind::Object(PolicyLoad::FIELDS)),
        Field::optional("settings", Kind::Settings),
        Field::optional("facts", Kind::Object(PolicyFacts::FIELDS)),
    ];
}

/// What a version would have said to the requests that the leader has recorded.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct Backtested {
    /// How many recorded requests match the pattern.
    pub recorded: u64,
    /// How many of them it was asked about: fewer if the time ran out.
    pub evaluated: u64,
    /// How many of those it answers differently.
    pub changed: u64,
    /// How many of those were recorded with parts left out, so that a verdict may differ from a
    /// live one.
    pub redacted: u64,
    /// How many were recorded under another `count_by` than the binding has now, so that a quota's
    /// verdict may differ from a live one.
    #[serde(default)]
    pub counted_otherwise: u64,
    /// What the binding said at the time, or else a binding of the same policy; `allow` if none
    /// was bound.
    pub before: VerdictCounts,
    /// What it says.
    pub after: VerdictCounts,
    /// Some of the requests that it answers differently.
    pub changes: Vec<BacktestChange>,
    /// Whom it would refuse or fail on, newest first, whatever was said at the time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refused: Vec<RefusedRequest>,
}

/// A binding or a back-test, with what its counts cover.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "{T}")]
#[non_exhaustive]
pub struct WithCoverage<T> {
    /// All but the coverage.
    #[serde(flatten)]
    pub inner: T,
    /// Absent for a binding without `activity`, and from a leader of release 0.3.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub coverage: Option<Coverage>,
}

impl<T> WithCoverage<T> {
    /// An answer of these parts.
    #[must_use]
    pub fn new(inner: T, coverage: Option<Coverage>) -> Self {
        Self { inner, coverage }
    }
}

impl<T> Deref for WithCoverage<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.inner
    }
}
