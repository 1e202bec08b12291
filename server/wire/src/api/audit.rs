//! `GET /v1/audit`: the log of administrative actions. Each record says who did what, when, from
//! where, and with what result.
//!
//! A *principal* is an authenticated identity, and its *scope* is the resources that it may see. A
//! *revision* is the sequence number of a change. A *binding* applies a policy to a set of
//! resources. To *drain* a grant is to stop its renewals, so that it ends at its deadline.

use crate::api::BindingMode;
use crate::api::schema;
use crate::api::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use std::borrow::Cow;

/// One administrative action in the audit log.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct AuditRecord<'a> {
    /// The revision at which the action was recorded. Opaque.
    pub revision: Cow<'a, str>,
    /// The time of the action, by the leader's wall clock.
    pub happened_at: Time,
    /// The principal that performed the action.
    pub principal: Cow<'a, str>,
    /// The address that the request came from.
    pub source: Cow<'a, str>,
    /// The kind of action, such as `force_release_now`, `force_release_drain`, `set_domain` or
    /// `add_node`.
    pub action: Cow<'a, str>,
    /// The object of the action, such as a lock, a domain or a node.
    pub target: Cow<'a, str>,
    /// The fencing token of the affected grant. Absent if the action concerns no grant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::token")]
    pub token: Option<u64>,
    /// The reason that the operator gave.
    pub reason: Cow<'a, str>,
    /// The outcome of the action: `done`, or the reason why it had no effect: `not_live` (the token
    /// did not hold the lock), `no_lease`, `version_differs`, `full`. A cluster change has two
    /// records: `begun`, and then `done` or `refused`.
    pub result: Cow<'a, str>,
    /// The parts of `target`, if the action changed or deleted a binding.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub change: Option<ChangedBinding>,
    /// The configuration of a changed or deleted binding, as the JSON text of a request that sets
    /// it: less than 10 KiB. Absent unless the caller's scope covers the binding's whole pattern, and
    /// in the records of releases up to 0.7.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rule: Option<Cow<'a, str>>,
    /// The values that the action has set, or would have set if its `result` is not `done`: for
    /// example, all settings of a domain, or a credential without its secret. A binding has `rule`
    /// instead. Below command version 9, only a domain's `queue_max` and a pause's `token_floor`
    /// are recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Map<String, Value>")]
    pub settings: Option<Value>,
}

/// A binding as an action has set it, or as it was when the action deleted it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ChangedBinding {
    /// The name of the binding.
    pub name: String,
    /// The revision of the binding.
    pub revision: u64,
    /// The enforcement mode of a binding.
    pub mode: BindingMode,
    /// The name of the policy.
    pub policy: String,
    /// The version of the policy.
    pub version: u64,
    /// The name or pattern of the resources that the binding applies to.
    pub pattern: String,
}
