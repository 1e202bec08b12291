//! The released forms of [`crate::api::binding`].

use crate::api::parse::{Field, Kind, Shape, given};
use crate::api::{Settings, Time, schema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use crate::api::binding::{
    BindingActivity, BindingDeleted, BindingMatches, BindingMode, BindingRole, CountBy, OnFailure,
    Rollback,
};

/// Programs of released clients build a [`SetBinding`] field by field, so it can gain none.
macro_rules! set_binding {
    ($(#[$about:meta])* $name:ident { $($more:tt)* } $($field:expr),*) => {
        #[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
        #[serde(deny_unknown_fields)]
        $(#[$about])*
        pub struct $name {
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
            $($more)*
        }

        impl Shape<'_> for $name {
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
                $($field,)*
            ];
        }
    };
}

set_binding! {
    /// A [`BindingRule`] that leaves `except` and `count_by` as they are.
    SetBinding {}
}

set_binding! {
    /// `PUT /v1/bindings/{name}`: replaces the whole binding.
    #[schemars(rename = "SetBinding")]
    BindingRule {
        /// At most 16 patterns of resources that it excludes; default: as the binding has them.
        #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
        #[schemars(with = "Vec<String>", length(max = 16))]
        pub except: Option<Vec<String>>,
        /// Default: as the binding has it, or else `service`.
        #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
        pub count_by: Option<CountBy>,
    }
    Field::optional("except", Kind::Texts),
    Field::optional("count_by", Kind::Choice(CountBy::WORDS))
}

/// `GET /v1/bindings/{name}`, or one item of `GET /v1/bindings`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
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
}

impl Binding {
    /// A binding with nothing but its revisions.
    #[must_use]
    pub fn new(name: String, current: BindingRevision, earlier: Vec<BindingRevision>) -> Self {
        Self { name, current, earlier, activity: None, matches: None, read_only: false }
    }
}

/// A binding as one change left it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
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
    /// When the change was made.
    pub changed_at: Time,
    /// By whom.
    pub changed_by: String,
}

impl From<BindingRevision> for SetBinding {
    fn from(revision: BindingRevision) -> Self {
        Self {
            pattern: revision.pattern,
            policy: revision.policy,
            version: Some(revision.version),
            settings: revision.settings,
            order: revision.order,
            role: revision.role,
            on_failure: revision.on_failure,
            mode: Some(revision.mode),
            on_renew: revision.on_renew,
        }
    }
}

impl From<BindingRevision> for BindingRule {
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
        }
    }
}
