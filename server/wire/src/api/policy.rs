//! The input and the result of a policy, as JSON. A *policy* is a sandboxed WebAssembly program
//! that the leader runs on a request, and its answer is a *verdict*. A *binding* applies a policy,
//! with its settings, to a set of resources.
//!
//! These types mirror those of the policy interface, `plugins/wit/policy.wit`. The API uses them to
//! describe policies, to test them on sample input, and to show what they have decided.

use crate::api::metadata::Metadata;
use crate::api::mode::Mode;
use crate::api::parse::{Field, Kind, Shape};
use crate::api::schema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The most holders of a lock that a policy's input lists.
pub const HOLDERS_MAX: usize = 4;

/// The settings that a binding gives its policy, by key.
pub type Settings = BTreeMap<String, SettingValue>;

/// The value of one setting of a policy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(
    untagged,
    expecting = "a policy setting must be true, false, a whole number, a string or a list of strings"
)]
pub enum SettingValue {
    /// A boolean.
    Flag(bool),
    /// A whole number.
    Int(#[schemars(range(min = i64::MIN, max = i64::MAX))] i64),
    /// A string.
    Text(String),
    /// A list of strings.
    Texts(Vec<String>),
}

/// The policy's description of itself.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct PolicyAbout {
    /// The name that the author gave the policy.
    pub name: String,
    /// The version that the author gave the policy.
    pub version: String,
    /// A short description of the policy.
    pub summary: String,
    /// The settings that the policy reads.
    pub settings: Vec<SettingHelp>,
}

/// One setting that a policy reads.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SettingHelp {
    /// The key of the setting.
    pub key: String,
    /// The type of the value: `flag`, `int`, `text` or `texts`.
    pub kind: String,
    /// Whether a binding must provide the setting.
    pub required: bool,
    /// The default value of the setting, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default: Option<SettingValue>,
    /// A description of the setting.
    pub help: String,
}

/// The input of a policy, besides its settings.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PolicyInput {
    /// The request for the policy to evaluate.
    pub request: PolicyRequest,
    /// The load on the resource, the client and the node.
    #[serde(default)]
    pub load: PolicyLoad,
}

impl PolicyInput {
    /// The input for a test of a policy. If the request has no domain, it is derived from the
    /// resource's name, as for a real request.
    #[must_use]
    pub fn new(mut request: PolicyRequest, load: PolicyLoad) -> Self {
        if request.domain.is_empty() {
            let first = request.resource.split_once('/').map(|(first, _)| first);
            request.domain = first.filter(|first| !first.is_empty()).unwrap_or("default").into();
        }
        Self { request, load }
    }
}

words! {
    /// The operation that a policy evaluates.
    #[derive(Default)]
    PolicyOperation {
        /// A request to acquire a lock.
        #[default]
        Acquire = "acquire",
        /// A request to renew a lock.
        Renew = "renew",
    }
}

/// A request as a policy sees it. In a test, an omitted field is empty or 0 unless it names a
/// default.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PolicyRequest {
    /// The operation; an acquire by default.
    #[serde(default)]
    pub operation: PolicyOperation,
    /// The name of the requested lock.
    #[schemars(schema_with = "schema::resource")]
    pub resource: String,
    /// The domain of the resource. Default: derived from the resource's name.
    #[serde(default)]
    pub domain: String,
    /// The id of the client; default: `test`.
    #[serde(default)]
    pub client_id: String,
    /// The caller's authenticated identity; empty for an anonymous caller.
    #[serde(default)]
    pub principal: String,
    /// The lock mode. Default: `exclusive`.
    #[serde(default)]
    pub mode: Mode,
    /// The time to live, in milliseconds; default: 10000.
    #[serde(default)]
    pub ttl_ms: u64,
    /// The longest time that the request would wait in the queue, in milliseconds.
    #[serde(default)]
    pub wait_ms: u64,
    /// The priority in the queue; a higher one is served first.
    #[serde(default)]
    pub priority: u8,
    /// The metadata of the request.
    #[serde(default)]
    pub metadata: Metadata<'static>,
    /// The time when the request arrived, in milliseconds since 1970. Default: now.
    #[serde(default)]
    pub received_ms: u64,
}

impl PolicyRequest {
    /// Fills in the defaults of a sample request for a test, where an empty or zero value could not
    /// occur in a real request. `has` tells whether the user has given a field.
    pub fn complete(&mut self, has: impl Fn(&str) -> bool, now_ms: u64) {
        if !has("client_id") {
            self.client_id = "test".into();
        }
        if !has("ttl_ms") {
            self.ttl_ms = 10_000;
        }
        if !has("received_ms") {
            self.received_ms = now_ms;
        }
    }
}

impl Shape<'_> for PolicyRequest {
    const FIELDS: &'static [Field] = &[
        Field::optional("operation", Kind::Choice(PolicyOperation::WORDS)),
        Field::required("resource", Kind::Text),
        Field::optional("domain", Kind::Text),
        Field::optional("client_id", Kind::Text),
        Field::optional("principal", Kind::Text),
        Field::optional("mode", Kind::Choice(Mode::WORDS)),
        Field::optional("ttl_ms", Kind::Count),
        Field::optional("wait_ms", Kind::Count),
        Field::optional("priority", Kind::UpTo(u8::MAX as u32)),
        Field::optional("metadata", Kind::TextMap),
        Field::optional("received_ms", Kind::Count),
    ];
}

/// The load on the resource, the client and the node. Omitted fields are 0.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PolicyLoad {
    /// The number of waiters in the lock's queue.
    #[schemars(range(max = u32::MAX))]
    pub queue_depth: u32,
    /// The holders of the lock, at most four.
    #[schemars(length(max = HOLDERS_MAX))]
    pub resource_holders: Vec<PolicyHolder>,
    /// The number of locks that the client holds, or the count that the binding's `count_by`
    /// selects.
    #[schemars(range(max = u32::MAX))]
    pub client_held: u32,
    /// The number of the client's queued requests, or the count that the binding's `count_by`
    /// selects.
    #[schemars(range(max = u32::MAX))]
    pub client_queued: u32,
    /// The number of Raft proposals that the node has queued.
    #[schemars(range(max = u32::MAX))]
    pub node_inflight: u32,
    /// The maximum number of Raft proposals that the node may queue.
    #[schemars(range(max = u32::MAX))]
    pub node_limit: u32,
    /// The median latency of recent acquires, in microseconds.
    pub p50_us: u64,
    /// The 99th percentile latency of recent acquires, in microseconds.
    pub p99_us: u64,
    /// The number of log entries that are not applied yet.
    pub raft_lag: u64,
}

impl Shape<'_> for PolicyLoad {
    const FIELDS: &'static [Field] = &[
        Field::optional("queue_depth", Kind::UpTo(u32::MAX)),
        Field::optional("resource_holders", Kind::Objects(HOLDER_FIELDS)),
        Field::optional("client_held", Kind::UpTo(u32::MAX)),
        Field::optional("client_queued", Kind::UpTo(u32::MAX)),
        Field::optional("node_inflight", Kind::UpTo(u32::MAX)),
        Field::optional("node_limit", Kind::UpTo(u32::MAX)),
        Field::optional("p50_us", Kind::Count),
        Field::optional("p99_us", Kind::Count),
        Field::optional("raft_lag", Kind::Count),
    ];
}

/// A holder of the resource, as a policy sees it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PolicyHolder {
    /// The client id of the holder.
    pub client_id: String,
    /// The time since the lock was granted, in milliseconds.
    pub held_ms: u64,
    /// The remaining time of the holder's lease, in milliseconds.
    pub remaining_ms: u64,
}

const HOLDER_FIELDS: &[Field] = &[
    Field::optional("client_id", Kind::Text),
    Field::optional("held_ms", Kind::Count),
    Field::optional("remaining_ms", Kind::Count),
];

words! {
    /// The decision of a policy.
    #[derive(Default)]
    #[non_exhaustive]
    Verdict {
        /// The request proceeds unchanged.
        #[default]
        Allow = "allow",
        /// The request is refused, with `code` and `reason`.
        Deny = "deny",
        /// The request proceeds with another `ttl_ms`, `wait_ms` or `priority`.
        Adjust = "adjust",
        /// The request is refused for now, with `retry_after_ms` and `reason`.
        Shed = "shed",
    }
}

/// The result of a policy call. The `verdict` determines which optional fields are present.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct PolicyOutcome {
    /// The policy's decision on this request.
    pub verdict: Verdict,
    /// The machine-readable reason for a denial. Present only with `deny`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    /// The human-readable reason for a refusal. Present only with `deny` or `shed`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The cap on the time to live, in milliseconds, if `adjust` sets one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    /// The cap on the wait, in milliseconds, if `adjust` sets one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_ms: Option<u64>,
    /// The priority in the queue, if `adjust` sets one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub priority: Option<u8>,
    /// The delay before a retry, in milliseconds. Present only with `shed`, and with a denial whose
    /// code is `leasehold:not_yet`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_after_ms: Option<u32>,
    /// The remaining time of a pause, in milliseconds. Unlike `retry_after_ms`, it can exceed an
    /// hour. Present only with a denial whose code is `leasehold:not_yet`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pause_ms: Option<u64>,
    /// The policy's notes for operators.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}

impl PolicyOutcome {
    /// Whether the policy only tells the client to come back later.
    #[must_use]
    pub fn is_pause(&self) -> bool {
        self.verdict == Verdict::Deny && self.retry_after_ms.is_some()
    }
}
