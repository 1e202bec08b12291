//! `/v1/bindings`: which version of which policy judges which resources, and how.

use crate::api::parse::{Field, Kind, Shape, given};
use crate::api::policy::Settings;
use crate::api::policy_version::PolicyState;
use crate::api::rehearsal::{Coverage, Present, RefusedRequest, VerdictCounts};
use crate::api::schema;
use crate::api::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

words! {
    /// What a policy is bound for.
    #[derive(Default)]
    BindingRole {
        /// May this client have this lock on these terms? Runs first.
        #[default]
        Validation = "validation",
        /// Admission: can the request be served under the current load?
        Admission = "admission",
    }
}

words! {
    /// What an acquire gets when the policy gives no answer.
    #[derive(Default)]
    OnFailure {
        /// 503 `policy_unavailable`.
        #[default]
        Closed = "closed",
        /// It is allowed.
        Open = "open",
        /// 429 `shed`.
        Shed = "shed",
    }
}

words! {
    /// Whether the verdicts of a binding count.
    #[derive(Default)]
    BindingMode {
        /// The policy is asked and its verdicts are counted, but they change no answer.
        #[default]
        Shadow = "shadow",
        /// Its verdicts decide.
        Enforce = "enforce",
        /// It is not asked.
        Off = "off",
    }
}

words! {
    /// Which locks a policy is told of in `client_held` and `client_queued`.
    #[derive(Default)]
    CountBy {
        /// The client's, in the whole service.
        #[default]
        Service = "service",
        /// The client's, among the resources of the binding.
        Client = "client",
        /// The principal's, among the resources of the binding. Anonymous callers are one principal.
        Principal = "principal",
        /// Everybody's in the domain of the request, among the resources of the binding.
        Domain = "domain",
        /// Everybody's, among the resources of the binding.
        Pattern = "pattern",
    }
}

impl CountBy {
    /// Whether it is the default.
    #[must_use]
    pub fn is_service(&self) -> bool {
        *self == Self::Service
    }
}

/// `PUT /v1/bindings/{name}`: replaces the whole binding.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SetBinding {
    /// Which resources: a name, or a pattern such as `payments/**` or `*/nightly`. A segment has
    /// at most one `*`, and at most one segment is `**`.
    #[schemars(schema_with = "schema::resource")]
    pub pattern: String,
    /// The name of the policy.
    #[schemars(schema_with = "schema::policy_name")]
    pub policy: String,
    /// Its version; default: the one that is newest now.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::serial")]
    pub version: Option<u64>,
    /// The settings of the policy: at most 32 keys and 4096 bytes.
    #[serde(default, skip_serializing_if = "Settings::is_empty")]
    pub settings: Settings,
    /// Bindings of one role run from the lowest order to the highest; default: 0.
    #[serde(default)]
    #[schemars(range(max = u32::MAX))]
    pub order: u32,
    /// Default: `validation`.
    #[serde(default)]
    pub role: BindingRole,
    /// Default: `closed`.
    #[serde(default)]
    pub on_failure: OnFailure,
    /// Default: a new binding starts in `shadow`, and one that exists keeps its mode.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub mode: Option<BindingMode>,
    /// Whether renewals are evaluated too. A policy that fails never blocks one.
    #[serde(default)]
    pub on_renew: bool,
    /// At most 16 patterns of resources that it excludes; default: as the binding has them.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Vec<String>", length(max = 16))]
    pub except: Option<Vec<String>>,
    /// Default: as the binding has it, or else `service`.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    pub count_by: Option<CountBy>,
    /// Whether a waiter is evaluated again at its turn, if the verdict can have changed. Default: as the
    /// binding has it, or else true.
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

/// `GET /v1/bindings/{name}`, or one item of `GET /v1/bindings`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Binding {
    /// Its name.
    pub name: String,
    /// The current revision.
    #[serde(flatten)]
    pub current: BindingRevision,
    /// The earlier revisions that are kept, newest first; absent in a list.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub earlier: Vec<BindingRevision>,
    /// What it has done; absent in the mode `off`, and in the answer to a change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub activity: Option<BindingActivity>,
    /// What its patterns match; only in the answer to a change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub matches: Option<BindingMatches>,
    /// The caller may not change it; only in a list.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub read_only: bool,
    /// What `activity` covers. Absent without `activity`, and from a leader of release 0.3.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub coverage: Option<Coverage>,
    /// What the last earlier revision that refused anybody has done, as after a rollback. Absent in a
    /// list, and in the answer to a change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub earlier_activity: Option<EarlierActivity>,
    /// What it says about those who hold or wait now; only in the answer to a change in the mode `enforce`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub present: Option<Present>,
}

/// What an earlier revision of a binding has done, on the members that have not restarted since.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct EarlierActivity {
    /// Which revision.
    pub revision: u64,
    /// The requests that it evaluated, by verdict.
    pub verdicts: VerdictCounts,
    /// Whom it refused or failed on, newest first and without notes; in shadow mode, whom it would have.
    pub refused: Vec<RefusedRequest>,
    /// How many more requests were refused than the rows of `refused` hold.
    pub more_refused: u64,
}

impl EarlierActivity {
    /// An activity of these parts.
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
        }
    }

    /// The earlier activity with its revision, if that is among `earlier`.
    #[must_use]
    pub fn last_refusing(&self) -> Option<(&BindingRevision, &EarlierActivity)> {
        let activity = self.earlier_activity.as_ref()?;
        Some((self.earlier.iter().find(|it| it.revision == activity.revision)?, activity))
    }
}

/// How much a binding covers on the leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BindingMatches {
    /// The recorded requests that it matches.
    pub requests: u64,
    /// The held locks that it matches.
    pub locks: u64,
    /// The waiters that it matches. Once it is enforced, it evaluates them too.
    #[serde(default)]
    pub waiters: u64,
}

/// What the current revision of a binding has done, on all members together.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BindingActivity {
    /// The requests that it evaluated, by verdict.
    pub verdicts: VerdictCounts,
    /// The 99th percentile of the time of a call on the leader, in microseconds; absent before its first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub p99_us: Option<u64>,
    /// Whether the leader can run it.
    pub state: PolicyState,
    /// Why not, for people.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    /// Whom it refused or failed on, newest first; in shadow mode, whom it would have. Absent
    /// in a list.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub refused: Vec<RefusedRequest>,
}

/// A binding as one change left it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct BindingRevision {
    /// Rises with every change, and is the `ETag`: send it back in `If-Match`.
    pub revision: u64,
    /// Which resources.
    pub pattern: String,
    /// Which of them it excludes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub except: Vec<String>,
    /// The name of the policy.
    pub policy: String,
    /// Its version.
    pub version: u64,
    /// Its settings.
    pub settings: Settings,
    /// Bindings of one role run from the lowest order to the highest.
    pub order: u32,
    /// What the policy is bound for.
    pub role: BindingRole,
    /// What an acquire gets when the policy gives no answer.
    pub on_failure: OnFailure,
    /// Whether its verdicts count.
    pub mode: BindingMode,
    /// Whether renewals are evaluated too.
    pub on_renew: bool,
    /// Which locks the policy is told of; absent: `service`.
    #[serde(default, skip_serializing_if = "CountBy::is_service")]
    pub count_by: CountBy,
    /// Whether a waiter is evaluated again at its turn, if the verdict can have changed; absent: true.
    #[serde(default = "yes", skip_serializing_if = "is_true")]
    pub on_turn: bool,
    /// When the change was made.
    pub changed_at: Time,
    /// By whom.
    pub changed_by: String,
}

fn yes() -> bool {
    true
}

fn is_true(flag: &bool) -> bool {
    *flag
}

impl BindingRevision {
    /// What `rule` leaves out is as in a new binding of the policy's first version.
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

/// `POST /v1/bindings/{name}/rollback`: makes a new revision that equals an earlier one.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Rollback {
    /// Which one; default: the one before the current one.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::serial")]
    pub revision: Option<u64>,
}

impl Shape<'_> for Rollback {
    const FIELDS: &'static [Field] = &[Field::optional("revision", Kind::Count)];
}

/// `DELETE /v1/bindings/{name}`
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BindingDeleted {
    /// Its name.
    pub name: String,
    /// Always true: a binding that does not exist is an error.
    pub deleted: bool,
}
