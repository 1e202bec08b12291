//! `/v1/bindings`: which policies evaluate the requests for which resources.
//!
//! A *policy* is a sandboxed program that allows a request, denies it, *sheds* it (tells the client
//! to retry later) or adjusts it. That answer is its *verdict*. A *binding* applies one version of
//! a policy, with its settings, to the resources that match a pattern. In *shadow mode* its
//! verdicts are only counted.
//!
//! Every change of a binding creates a new *revision*. Earlier revisions are kept, so that a change
//! can be rolled back.
//!
//! A waiter's *turn* comes when the lock becomes available to it. A caller's *scope* is the
//! resources to which its credential is limited, and its *principal* is its authenticated identity.

use crate::api::denial::DeniedRequest;
use crate::api::parse::{Field, Kind, Shape, given};
use crate::api::policy::Settings;
use crate::api::policy_version::PolicyState;
use crate::api::rehearsal::{Coverage, Present, RefusedRequest, VerdictCounts};
use crate::api::schema;
use crate::api::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The most bindings of admins and teams together. Teams may have half of them. Operators without a
/// scope may have half as many again.
pub const BINDINGS_MAX: usize = 1_024;

words! {
    /// The stage in which a binding's policy runs.
    #[derive(Default)]
    BindingRole {
        /// Decides whether the client may have the lock on these terms. Runs first.
        #[default]
        Validation = "validation",
        /// Decides whether the request can be served under the current load.
        Admission = "admission",
    }
}

words! {
    /// The rank of a binding. Bindings of a higher rank run first, and no caller of a lower rank
    /// can change them.
    BindingRank {
        /// The lowest rank: an operator with a scope.
        Team = "team",
        /// An operator without a scope.
        Operator = "operator",
        /// The highest rank: an admin.
        Admin = "admin",
    }
}

words! {
    /// The outcome of an acquire when the policy fails to return a verdict.
    #[derive(Default)]
    OnFailure {
        /// The request is refused with 503 `policy_unavailable`.
        #[default]
        Closed = "closed",
        /// The request is allowed.
        Open = "open",
        /// The request is refused with 429 `shed`.
        Shed = "shed",
    }
}

words! {
    /// The enforcement mode of a binding.
    #[derive(Default)]
    BindingMode {
        /// The policy runs and its verdicts are recorded, but they affect no request.
        #[default]
        Shadow = "shadow",
        /// The policy's verdicts are enforced.
        Enforce = "enforce",
        /// The policy does not run.
        Off = "off",
    }
}

words! {
    /// The set of locks that a policy's inputs `client_held` and `client_queued` count.
    #[derive(Default)]
    CountBy {
        /// The client's locks in the whole service.
        #[default]
        Service = "service",
        /// The client's locks among the resources of the binding.
        Client = "client",
        /// The principal's locks among the resources of the binding. Anonymous callers are one
        /// principal.
        Principal = "principal",
        /// All locks in the request's domain, among the resources of the binding.
        Domain = "domain",
        /// All locks among the resources of the binding.
        Pattern = "pattern",
    }
}

impl CountBy {
    /// Whether this is the default, `service`, which is left out of the JSON.
    #[must_use]
    pub fn is_service(&self) -> bool {
        *self == Self::Service
    }
}

/// A request to create or replace a binding, which applies a policy to a set of resources.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SetBinding {
    /// The resources that the binding applies to: a name, or a pattern such as `payments/**` or
    /// `*/nightly`. A segment has at most one `*`, and at most one segment is `**`.
    #[schemars(schema_with = "schema::resource")]
    pub pattern: String,
    /// The name of the policy.
    #[schemars(schema_with = "schema::policy_name")]
    pub policy: String,
    /// The version of the policy. Default: the newest at the time of this request.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::serial")]
    pub version: Option<u64>,
    /// The settings of the policy: at most 32 keys and 4096 bytes.
    #[serde(default, skip_serializing_if = "Settings::is_empty")]
    pub settings: Settings,
    /// The position among the bindings with the same `role`; the lowest runs first. Bindings set
    /// by a caller of a higher rank, such as an admin, always run earlier. Default: 0.
    #[serde(default)]
    #[schemars(range(max = u32::MAX))]
    pub order: u32,
    /// The stage in which the policy runs. Default: `validation`.
    #[serde(default)]
    pub role: BindingRole,
    /// The outcome of an acquire when the policy fails to return a verdict. Default: `closed`.
    #[serde(default)]
    pub on_failure: OnFailure,
    /// The enforcement mode. Default: `shadow` for a new binding, and unchanged for an existing
    /// one.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub mode: Option<BindingMode>,
    /// Whether renewals are evaluated too. A policy that fails never blocks one.
    #[serde(default)]
    pub on_renew: bool,
    /// The patterns of resources to exclude, at most 16. Default: unchanged.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Vec<String>", length(max = 16))]
    pub except: Option<Vec<String>>,
    /// The set of locks that the policy's inputs `client_held` and `client_queued` count. Default:
    /// unchanged, or `service` for a new binding.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub count_by: Option<CountBy>,
    /// Whether a waiter is evaluated again at its turn, if the verdict can have changed. Default:
    /// unchanged, or true for a new binding.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "bool")]
    pub on_turn: Option<bool>,
}

impl SetBinding {
    /// Binds the newest version of a policy, with the defaults of all other fields.
    #[must_use]
    pub fn new(pattern: impl Into<String>, policy: impl Into<String>) -> Self {
        Self { pattern: pattern.into(), policy: policy.into(), ..Self::default() }
    }
}

impl Shape<'_> for SetBinding {
    const NESTED: bool = true;
    const FIELDS: &'static [Field] = &[
        Field::required("pattern", Kind::Text),
        Field::required("policy", Kind::Text),
        Field::optional("version", Kind::Count),
        Field::optional("settings", Kind::Settings),
        Field::optional("order", Kind::UpTo(u32::MAX)),
        Field::optional("role", Kind::Choice(BindingRole::WORDS)),
        Field::optional("on_failure", Kind::Choice(OnFailure::WORDS)),
        Field::optional("mode", Kind::Choice(BindingMode::WORDS)),
        Field::optional("on_renew", Kind::Flag),
        Field::optional("except", Kind::Texts),
        Field::optional("count_by", Kind::Choice(CountBy::WORDS)),
        Field::optional("on_turn", Kind::Flag),
    ];
}

/// A binding, which applies a policy to a set of resources.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Binding {
    /// The name of the binding.
    pub name: String,
    /// The current revision of the binding.
    #[serde(flatten)]
    pub current: BindingRevision,
    /// The earlier revisions that are kept, newest first; absent in a list.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier: Vec<BindingRevision>,
    /// The statistics of the current revision. Absent in the mode `off`, and in the response to a
    /// change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub activity: Option<BindingActivity>,
    /// The numbers of requests, locks and waiters that the binding matches. Present only in the
    /// response to a change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub matches: Option<BindingMatches>,
    /// Whether the caller is forbidden to change the binding. Absent if it may.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub read_only: bool,
    /// The period that `activity` covers, and its gaps. Absent without `activity`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub coverage: Option<Coverage>,
    /// The statistics of the last earlier revision that refused a request, useful after a rollback.
    /// Absent in a list, and in the response to a change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub earlier_activity: Option<EarlierActivity>,
    /// The policy's verdicts on the current holders and waiters. Present only in the response to a
    /// change in the mode `enforce`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub present: Option<Present>,
    /// The inputs of recent denials and failures, newest first, of the current revision and the one in
    /// `earlier_activity`. They are kept only in memory. Absent in a list.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub denials: Vec<DeniedRequest>,
}

/// The statistics of an earlier revision of a binding, from the members that have not restarted
/// since.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct EarlierActivity {
    /// The number of the earlier revision.
    pub revision: u64,
    /// The numbers of evaluated requests, by verdict.
    pub verdicts: VerdictCounts,
    /// The requests that the policy refused or failed on, newest first and without notes. In shadow
    /// mode, those that it would have refused.
    pub refused: Vec<RefusedRequest>,
    /// The number of refused requests that `refused` leaves out.
    pub more_refused: u64,
}

impl EarlierActivity {
    /// The statistics of the earlier revision with the number `revision`.
    #[must_use]
    pub fn new(
        revision: u64,
        verdicts: VerdictCounts,
        refused: Vec<RefusedRequest>,
        more_refused: u64,
    ) -> Self {
        Self { revision, verdicts, refused, more_refused }
    }
}

impl Binding {
    /// A binding with nothing but its revisions.
    #[must_use]
    pub fn new(name: String, current: BindingRevision, earlier: Vec<BindingRevision>) -> Self {
        Self {
            name,
            current,
            earlier,
            activity: None,
            matches: None,
            read_only: false,
            coverage: None,
            earlier_activity: None,
            present: None,
            denials: Vec::new(),
        }
    }

    /// The last earlier revision that refused a request, with its statistics. `None` if there is
    /// none, or that revision is no longer kept.
    #[must_use]
    pub fn last_refusing(&self) -> Option<(&BindingRevision, &EarlierActivity)> {
        let activity = self.earlier_activity.as_ref()?;
        Some((self.earlier.iter().find(|it| it.revision == activity.revision)?, activity))
    }
}

/// The numbers of requests, locks and waiters that a binding matches on the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BindingMatches {
    /// The number of recorded requests that the binding matches.
    pub requests: u64,
    /// The number of held locks that the binding matches.
    pub locks: u64,
    /// The number of waiters that the binding matches. Once it is enforced, it evaluates them too.
    pub waiters: u64,
}

/// The statistics of a binding's current revision, summed over all members. The verdicts reach back
/// a week at most.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BindingActivity {
    /// The numbers of evaluated requests, by verdict.
    pub verdicts: VerdictCounts,
    /// The 99th percentile of the policy's run time on the leader, in microseconds. Absent before
    /// its first call.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub p99_us: Option<u64>,
    /// The state of the policy on the leader.
    pub state: PolicyState,
    /// The human-readable reason why the leader cannot run the policy, if it cannot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    /// The requests that the policy refused or failed on, newest first. In shadow mode, those that
    /// it would have refused. Absent in a list.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refused: Vec<RefusedRequest>,
}

/// The configuration of a binding at one revision.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct BindingRevision {
    /// The revision number, which rises with every change. It is the `ETag` to send in `If-Match`.
    pub revision: u64,
    /// The name or pattern of the resources that the binding applies to.
    pub pattern: String,
    /// The patterns of resources that the binding excludes. Absent if there are none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub except: Vec<String>,
    /// The name of the policy.
    pub policy: String,
    /// The version of the policy.
    pub version: u64,
    /// The settings of the policy.
    pub settings: Settings,
    /// The position among the bindings of the same role; the lowest runs first.
    pub order: u32,
    /// The stage in which a binding's policy runs.
    pub role: BindingRole,
    /// The outcome of an acquire when the policy fails to return a verdict.
    pub on_failure: OnFailure,
    /// The enforcement mode of a binding.
    pub mode: BindingMode,
    /// Whether renewals are evaluated too.
    pub on_renew: bool,
    /// The set of locks that the policy's inputs `client_held` and `client_queued` count. Absent if
    /// it is `service`.
    #[serde(default, skip_serializing_if = "CountBy::is_service")]
    pub count_by: CountBy,
    /// Whether a waiter is evaluated again at its turn, if the verdict can have changed. Absent if
    /// true.
    #[serde(default = "yes", skip_serializing_if = "is_true")]
    pub on_turn: bool,
    /// The time when this revision was created.
    pub changed_at: Time,
    /// The principal that created this revision.
    pub changed_by: String,
    /// The rank of the caller that created this revision, or the rank that a rollback has restored.
    /// Absent for an earlier revision that a release up to 0.7.0 has stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rank: Option<BindingRank>,
}

fn yes() -> bool {
    true
}

fn is_true(flag: &bool) -> bool {
    *flag
}

impl BindingRevision {
    /// The revision that the request `rule` describes. An omitted field gets the default of a new
    /// binding, and an omitted version is 1.
    #[must_use]
    pub fn new(revision: u64, rule: SetBinding, changed_at: Time, changed_by: String) -> Self {
        Self {
            revision,
            pattern: rule.pattern,
            except: rule.except.unwrap_or_default(),
            policy: rule.policy,
            version: rule.version.unwrap_or(1),
            settings: rule.settings,
            order: rule.order,
            role: rule.role,
            on_failure: rule.on_failure,
            mode: rule.mode.unwrap_or_default(),
            on_renew: rule.on_renew,
            count_by: rule.count_by.unwrap_or_default(),
            on_turn: rule.on_turn.unwrap_or(true),
            changed_at,
            changed_by,
            rank: None,
        }
    }
}

impl From<BindingRevision> for SetBinding {
    fn from(revision: BindingRevision) -> Self {
        Self {
            pattern: revision.pattern,
            except: Some(revision.except),
            policy: revision.policy,
            version: Some(revision.version),
            settings: revision.settings,
            order: revision.order,
            role: revision.role,
            on_failure: revision.on_failure,
            mode: Some(revision.mode),
            on_renew: revision.on_renew,
            count_by: Some(revision.count_by),
            on_turn: Some(revision.on_turn),
        }
    }
}

/// A request to roll a binding back, by creating a new revision that equals an earlier one.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Rollback {
    /// The revision to go back to. Default: the one before the current revision.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::serial")]
    pub revision: Option<u64>,
}

impl Shape<'_> for Rollback {
    const FIELDS: &'static [Field] = &[Field::optional("revision", Kind::Count)];
}

/// The result of deleting a binding.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BindingDeleted {
    /// The name of the binding.
    pub name: String,
    /// Whether the binding was deleted. Always true: an unknown binding is an error.
    pub deleted: bool,
}
