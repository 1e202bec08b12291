//! The ways to try a version of a policy without any effect on real requests, and their results.
//!
//! - A *test* runs the policy once, on a sample input.
//! - A *back-test* runs it on the past requests that the leader has recorded, and compares its
//!   verdicts with the original ones. It also evaluates the present holders and waiters.
//! - *Shadow mode* runs it on live requests, and only counts the verdicts.
//!
//! The last two can miss requests, for example when a node restarts. A [`Coverage`] says so.
//! Otherwise a policy could seem harmless only because it saw few requests. A *binding* applies a
//! policy to a set of resources. Its `count_by` says whose locks count towards a quota, such as
//! those of the client or of the domain.

use crate::api::binding::{Binding, SetBinding};
use crate::api::facts::PolicyFacts;
use crate::api::parse::{Field, Kind, Shape, given};
use crate::api::policy::{PolicyLoad, PolicyOutcome, PolicyRequest, Settings, Verdict};
use crate::api::schema;
use crate::api::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A request to run a policy version once on a sample input.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct TestPolicy {
    /// The request for the policy to evaluate.
    pub request: PolicyRequest,
    /// The load on the resource, the client and the node. Default: idle.
    #[serde(default)]
    pub load: PolicyLoad,
    /// The settings of the policy.
    #[serde(default)]
    pub settings: Settings,
    /// Additional inputs of the policy. Default: none.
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

/// The result of a policy test: either `outcome` or `failure`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct PolicyTested {
    /// The policy's verdict and its details. Absent if the policy failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcome: Option<PolicyOutcome>,
    /// The human-readable reason why the policy failed. Absent if it returned a verdict.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
    /// The Wasm fuel that the call used: about one unit per instruction.
    pub fuel: u64,
    /// The duration of the call, in microseconds.
    pub took_us: u64,
    /// The request time that the policy was given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub at: Option<Time>,
}

/// A request to replay recorded requests against a policy version.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Backtest {
    /// The name of the binding whose policy the tested version would replace.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::policy_name")]
    pub binding: Option<String>,
    /// The pattern of the resources whose requests are replayed. Default: the binding's resources,
    /// or all.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::resource")]
    pub pattern: Option<String>,
    /// The settings of the policy; default: those of the binding, or none.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub settings: Option<Settings>,
    /// Whether renewals are evaluated too. Default: as by the binding. Unless they are, settings
    /// that need renewals are refused, as they would be in a binding.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "bool")]
    pub on_renew: Option<bool>,
    /// The patterns of resources to exclude, at most 16. Default: those of the binding, or none.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Vec<String>", length(max = 16))]
    pub except: Option<Vec<String>>,
}

impl Backtest {
    /// The back-test of a change from `old` to `new`, or without `old` of a new binding.
    #[must_use]
    pub fn of(new: &SetBinding, old: Option<&Binding>) -> Self {
        // Send the old exceptions too. They may not fit a new pattern, and the leader checks only
        // those that are sent.
        let old_except = || old.map(|old| old.current.except.clone());
        Self {
            binding: old.map(|old| old.name.clone()),
            pattern: Some(new.pattern.clone()),
            settings: Some(new.settings.clone()),
            on_renew: Some(new.on_renew),
            except: new.except.clone().or_else(old_except),
        }
    }
}

impl Shape<'_> for Backtest {
    const NESTED: bool = true;
    const FIELDS: &'static [Field] = &[
        Field::optional("binding", Kind::Text),
        Field::optional("pattern", Kind::Text),
        Field::optional("settings", Kind::Settings),
        Field::optional("on_renew", Kind::Flag),
        Field::optional("except", Kind::Texts),
    ];
}

/// The result of replaying the leader's recorded requests against a policy version.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Backtested {
    /// The number of recorded requests that match the pattern.
    pub recorded: u64,
    /// The number of replayed requests: fewer than `recorded` if the back-test timed out.
    pub evaluated: u64,
    /// The number of replayed requests that get a different outcome.
    pub changed: u64,
    /// The number of replayed requests that were recorded incompletely, so that a verdict may
    /// differ from a live one.
    pub redacted: u64,
    /// The number of requests that were recorded under another `count_by` than the binding has now,
    /// so that a quota's verdict may differ from a live one.
    pub counted_otherwise: u64,
    /// The counts of the original verdicts of the binding, or else of a binding of the same policy;
    /// `allow` if none was bound.
    pub before: VerdictCounts,
    /// The counts of the tested version's verdicts.
    pub after: VerdictCounts,
    /// A sample of the requests that get a different outcome.
    pub changes: Vec<BacktestChange>,
    /// The requests that the tested version would refuse or fail on, newest first, regardless of
    /// their original verdicts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refused: Vec<RefusedRequest>,
    /// The period that the counts cover, and its gaps.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub coverage: Option<Coverage>,
    /// The tested version's verdicts on the current holders and waiters.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub present: Option<Present>,
}

/// A policy's verdicts on the current holders and waiters of its locks, as if each sent its request
/// now.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Present {
    /// The number of holders evaluated.
    pub holders: u64,
    /// The number of holders that the policy denies, caps or fails on.
    pub holders_affected: u64,
    /// The number of waiters evaluated.
    pub waiters: u64,
    /// The number of waiters that the policy denies, caps or fails on.
    pub waiters_affected: u64,
    /// The affected holders, followed by the affected waiters: at most 50 of each.
    pub affected: Vec<Affected>,
    /// The reasons why the counts may be incomplete. Empty if they are complete.
    pub gaps: Vec<CoverageGap>,
}

/// A holder or a waiter that a policy denies, caps or fails on.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Affected {
    /// The name of the lock.
    pub resource: String,
    /// The id of the client.
    pub client_id: String,
    /// The client's authenticated identity. Absent for an anonymous caller.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub principal: String,
    /// The token of a holder; absent for a waiter.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub token: Option<u64>,
    /// The time to live of the lease, in milliseconds.
    pub ttl_ms: u64,
    /// The policy's verdict and its details. Absent if the policy failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcome: Option<PolicyOutcome>,
    /// The human-readable reason why the policy failed. Absent if it returned a verdict.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
}

impl Affected {
    /// A waiter with this request and this TTL. For a holder, the caller also sets `token`.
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
    /// The start of the covered period, which lasts until now. Absent if a back-test found no
    /// request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Time>,
    /// The reasons why the counts may be incomplete. Empty if they are complete.
    pub gaps: Vec<CoverageGap>,
    /// The number of refused requests that `refused` leaves out; 0 in a list of bindings.
    pub more_refused: u64,
}

impl Coverage {
    /// The coverage from `since` until now, apart from `gaps`.
    #[must_use]
    pub fn new(since: Option<Time>, gaps: Vec<CoverageGap>, more_refused: u64) -> Self {
        Self { since, gaps, more_refused }
    }
}

/// One reason why shadow mode or a back-test may have missed requests.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct CoverageGap {
    /// The machine-readable reason: `restarted`, `silent` or `removed` for a member. A binding also
    /// has `capped` and `old_release`, and a back-test `nothing_recorded`, `evicted`, `out_of_time`,
    /// `other_leader` and `missing_facts`. Later releases may add codes.
    pub code: String,
    /// A human-readable explanation of the gap.
    pub message: String,
}

impl CoverageGap {
    /// A gap with a machine-readable `code` and a `message` for people.
    #[must_use]
    pub fn new(code: &str, message: impl Into<String>) -> Self {
        Self { code: code.to_owned(), message: message.into() }
    }
}

/// The requests of one caller that a policy refused, or failed on, for the same reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RefusedRequest {
    /// The time of the last refused request.
    pub at: Time,
    /// The number of refused requests.
    pub count: u64,
    /// The lock that the last refused request asked for.
    pub resource: String,
    /// The id of the requesting client. Where many clients share the row, `*` stands for the parts
    /// that differ.
    pub client_id: String,
    /// The client's authenticated identity. Absent for an anonymous caller.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub principal: String,
    /// The policy's verdict and its details. Absent if the policy failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcome: Option<PolicyOutcome>,
    /// The human-readable reason why the policy failed. Absent if it returned a verdict.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
}

/// The numbers of policy calls, by verdict.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct VerdictCounts {
    /// The number of calls that allowed the request.
    pub allow: u64,
    /// The number of calls that denied the request.
    pub deny: u64,
    /// The number of calls that adjusted the request.
    pub adjust: u64,
    /// The number of calls that shed the request.
    pub shed: u64,
    /// The number of calls that failed to return a verdict.
    pub failed: u64,
}

impl VerdictCounts {
    /// Counts one verdict, or with `None` a failure.
    pub fn count(&mut self, verdict: Option<Verdict>) {
        *match verdict {
            Some(Verdict::Allow) => &mut self.allow,
            Some(Verdict::Deny) => &mut self.deny,
            Some(Verdict::Adjust) => &mut self.adjust,
            Some(Verdict::Shed) => &mut self.shed,
            None => &mut self.failed,
        } += 1;
    }

    /// Adds other counts to these.
    pub fn merge(&mut self, more: &Self) {
        self.allow = self.allow.saturating_add(more.allow);
        self.deny = self.deny.saturating_add(more.deny);
        self.adjust = self.adjust.saturating_add(more.adjust);
        self.shed = self.shed.saturating_add(more.shed);
        self.failed = self.failed.saturating_add(more.failed);
    }

    /// The calls that denied or shed their request, or failed.
    #[must_use]
    pub fn refused(&self) -> u64 {
        self.deny.saturating_add(self.shed).saturating_add(self.failed)
    }

    /// How many of the calls that `deny` counts were pauses. `None` if that is unknown, because
    /// `refused` does not list all of those calls.
    #[must_use]
    pub fn pauses(&self, refused: &[RefusedRequest]) -> Option<u64> {
        let sum = |is_wanted: fn(&PolicyOutcome) -> bool| -> u64 {
            let rows = refused.iter().filter(|row| row.outcome.as_ref().is_some_and(is_wanted));
            rows.map(|row| row.count).sum()
        };
        let listed = sum(|it| it.verdict == Verdict::Deny);
        (listed == self.deny).then(|| sum(PolicyOutcome::is_pause))
    }

    /// All calls.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.allow + self.deny + self.adjust + self.shed + self.failed
    }
}

/// A recorded request that gets a different outcome from the tested version.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BacktestChange {
    /// The time when the request arrived.
    pub at: Time,
    /// The name of the requested lock.
    pub resource: String,
    /// The id of the requesting client.
    pub client_id: String,
    /// The original outcome. Absent if the policy failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<PolicyOutcome>,
    /// The outcome under the tested version. Absent if that version failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<PolicyOutcome>,
    /// The human-readable reason why the policy failed. Absent if it returned a verdict.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
}
