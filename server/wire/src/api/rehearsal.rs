//! Trying a version of a policy without effect: on one request, or on the recorded ones.

use crate::api::facts::PolicyFacts;
use crate::api::parse::{Field, Kind, Shape, given};
use crate::api::policy::{PolicyLoad, PolicyOutcome, PolicyRequest, Settings};
use crate::api::schema;
use crate::api::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// `POST /v1/policies/{name}/versions/{version}/test`
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct TestPolicy {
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

impl TestPolicy {
    /// A test on an idle service, without further facts.
    #[must_use]
    pub fn new(request: PolicyRequest, settings: Settings) -> Self {
        Self { request, settings, ..Self::default() }
    }
}

impl Shape<'_> for TestPolicy {
    const NESTED: bool = true;
    const FIELDS: &'static [Field] = &[
        Field::required("request", Kind::Object(PolicyRequest::FIELDS)),
        Field::optional("load", Kind::Object(PolicyLoad::FIELDS)),
        Field::optional("settings", Kind::Settings),
        Field::optional("facts", Kind::Object(PolicyFacts::FIELDS)),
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
    /// The fuel that its answer cost: about one unit per instruction.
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
    /// Only requests for these resources; default: those of the binding, or all.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::resource")]
    pub pattern: Option<String>,
    /// The settings of the policy; default: those of the binding, or none.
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
#[non_exhaustive]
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
    /// What the counts cover. Absent from a leader of release 0.3.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub coverage: Option<Coverage>,
    /// What it says about those who hold or wait now. Absent from a leader of release 0.5.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub present: Option<Present>,
}

/// What a policy says about the present holders and waiters of its locks, as if each asked now.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Present {
    /// How many holders it was asked about.
    pub holders: u64,
    /// How many of them it denies, caps or fails on.
    pub holders_affected: u64,
    /// How many waiters it was asked about.
    pub waiters: u64,
    /// How many of them it denies, caps or fails on.
    pub waiters_affected: u64,
    /// Up to 50 of those holders, and then as many of those waiters.
    pub affected: Vec<Affected>,
    /// Why the counts may be incomplete. Empty if they are complete.
    pub gaps: Vec<CoverageGap>,
}

/// A holder or a waiter that a policy denies, caps or fails on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Affected {
    /// Its lock.
    pub resource: String,
    /// Its client.
    pub client_id: String,
    /// Who had authenticated; absent for an anonymous caller.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub principal: String,
    /// The token of a holder; absent for a waiter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<u64>,
    /// The TTL of its lease.
    pub ttl_ms: u64,
    /// What the policy says; absent if it fails.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcome: Option<PolicyOutcome>,
    /// Why it fails, for people.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
}

impl Affected {
    /// A waiter with this request and this TTL.
    #[must_use]
    pub fn new(request: RefusedRequest, ttl_ms: u64) -> Self {
        let RefusedRequest { resource, client_id, principal, outcome, failure, .. } = request;
        Self { resource, client_id, principal, token: None, ttl_ms, outcome, failure }
    }
}

/// The period that shadow mode or a back-test covers, and what it has missed.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Coverage {
    /// It counts from then until now; absent if a back-test found no request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
    /// Why the counts may be incomplete. Empty if they are complete.
    pub gaps: Vec<CoverageGap>,
    /// How many more requests were refused than the rows of `refused` hold; 0 in a list.
    pub more_refused: u64,
}

impl Coverage {
    /// A coverage of these parts.
    #[must_use]
    pub fn new(since: Option<Time>, gaps: Vec<CoverageGap>, more_refused: u64) -> Self {
        Self { since, gaps, more_refused }
    }
}

/// One reason why shadow mode or a back-test may have missed requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct CoverageGap {
    /// `restarted`, `silent`, `removed` or `old_release` for a member. A back-test also has
    /// `nothing_recorded`, `evicted`, `out_of_time`, `other_leader` and `missing_facts`.
    /// Later releases may add codes.
    pub code: String,
    /// A whole sentence, for people.
    pub message: String,
}

impl CoverageGap {
    /// A gap of these parts.
    #[must_use]
    pub fn new(code: &str, message: impl Into<String>) -> Self {
        Self { code: code.to_owned(), message: message.into() }
    }
}

/// The requests of one caller that a policy refused, or failed on, for the same reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RefusedRequest {
    /// When the last one came.
    pub at: Time,
    /// How many there were.
    pub count: u64,
    /// What the last one asked for.
    pub resource: String,
    /// Who asked. Where many clients share the row, `*` stands for the parts that differ.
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
