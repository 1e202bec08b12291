//! Trying a version of a policy without effect: on one request, or on the recorded ones.

use crate::parse::{Field, Kind, Shape, given};
use crate::policy::{PolicyLoad, PolicyOutcome, PolicyRequest, Settings};
use crate::schema;
use crate::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `POST /v1/policies/{name}/versions/{version}/test`
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct TestPolicy {
    /// What is asked for.
    pub request: PolicyRequest,
    /// How busy things are; left out: idle.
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

/// What came of one call of a policy: either `outcome` or `failure`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct PolicyTested {
    /// What it answered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcome: Option<PolicyOutcome>,
    /// Why it gave no answer, for people.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
    /// The fuel that its answer cost: about one unit an instruction.
    pub fuel: u64,
    /// How long the call took, in microseconds.
    pub took_us: u64,
    /// The time that the policy was told.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<Time>,
}

/// `POST /v1/policies/{name}/versions/{version}/backtest`
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Backtest {
    /// The binding whose place the version would take.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::policy_name")]
    pub binding: Option<String>,
    /// Only requests for these resources; left out: those of the binding, or all.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::resource")]
    pub pattern: Option<String>,
    /// The settings of the policy; left out: those of the binding, or none.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub settings: Option<Settings>,
}

impl Shape<'_> for Backtest {
    const NESTED: bool = true;
    const FIELDS: &'static [Field] = &[
        Field::optional("binding", Kind::Text),
        Field::optional("pattern", Kind::Text),
        Field::optional("settings", Kind::Settings),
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

/// The requests of one client for one lock that a policy refused, or failed on, in the same way.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RefusedRequest {
    /// When the last one came.
    pub at: Time,
    /// How many there were.
    pub count: u64,
    /// What they asked for.
    pub resource: String,
    /// Who asked.
    pub client_id: String,
    /// Who had authenticated; absent for an anonymous caller.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub principal: String,
    /// What the policy said; absent if it failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcome: Option<PolicyOutcome>,
    /// Why it failed, for people.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
}

/// Calls of a policy, by what came of them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct VerdictCounts {
    /// Allowed.
    pub allow: u64,
    /// Denied.
    pub deny: u64,
    /// Adjusted.
    pub adjust: u64,
    /// Shed.
    pub shed: u64,
    /// Without an answer.
    pub failed: u64,
}

impl VerdictCounts {
    /// All calls.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.allow + self.deny + self.adjust + self.shed + self.failed
    }
}

/// A recorded request that would have got another answer.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BacktestChange {
    /// When it came.
    pub at: Time,
    /// What it asked for.
    pub resource: String,
    /// Who asked.
    pub client_id: String,
    /// What was said at the time; absent if the policy failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<PolicyOutcome>,
    /// What the version says; absent if it fails.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<PolicyOutcome>,
    /// Why it fails, for people.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
}
