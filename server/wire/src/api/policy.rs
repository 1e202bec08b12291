//! What a policy is asked and what it answers: the types of `plugins/wit/policy.wit` as JSON.

use crate::api::metadata::Metadata;
use crate::api::mode::Mode;
use crate::api::parse::{Field, Kind, Shape};
use crate::api::schema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// How many holders a policy is told of.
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
    /// `true` or `false`.
    Flag(bool),
    /// A whole number.
    Int(#[schemars(range(min = i64::MIN, max = i64::MAX))] i64),
    /// A string.
    Text(String),
    /// A list of strings.
    Texts(Vec<String>),
}

/// What a policy says about itself.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct PolicyAbout {
    /// The name that its author gave it.
    pub name: String,
    /// The version that its author gave it.
    pub version: String,
    /// What it does.
    pub summary: String,
    /// The settings that it reads.
    pub settings: Vec<SettingHelp>,
}

/// One setting that a policy reads.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SettingHelp {
    /// Its key.
    pub key: String,
    /// `flag`, `int`, `text` or `texts`.
    pub kind: String,
    /// Whether a binding must give it.
    pub required: bool,
    /// Its default value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub default: Option<SettingValue>,
    /// What it means.
    pub help: String,
}

/// What a policy finds wrong with one setting.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct SettingProblem {
    /// The key of the setting.
    pub key: String,
    /// What is wrong.
    pub message: String,
}

/// All that a policy is told, besides its settings.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PolicyInput {
    /// What is asked for.
    pub request: PolicyRequest,
    /// How busy things are.
    #[serde(default)]
    pub load: PolicyLoad,
}

impl PolicyInput {
    /// An input that somebody wrote down. A domain that was left out follows from the resource.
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
    /// What a client wants to do.
    #[derive(Default)]
    PolicyOperation {
        /// To get a lock.
        #[default]
        Acquire = "acquire",
        /// To renew a lock.
        Renew = "renew",
    }
}

/// A request as a policy sees it. A test that leaves a field out gets an empty one or 0, unless
/// the field says otherwise.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PolicyRequest {
    /// The operation; an acquire by default.
    #[serde(default)]
    pub operation: PolicyOperation,
    /// What is to be locked.
    #[schemars(schema_with = "schema::resource")]
    pub resource: String,
    /// Its domain; default: as it follows from the resource.
    #[serde(default)]
    pub domain: String,
    /// The id of the client; default: `test`.
    #[serde(default)]
    pub client_id: String,
    /// Who has authenticated; empty for an anonymous caller.
    #[serde(default)]
    pub principal: String,
    /// The mode; exclusive by default.
    #[serde(default)]
    pub mode: Mode,
    /// The time to live, in milliseconds; default: 10000.
    #[serde(default)]
    #[schemars(range(max = u64::MAX))]
    pub ttl_ms: u64,
    /// How long it would wait in the queue, in milliseconds.
    #[serde(default)]
    #[schemars(range(max = u64::MAX))]
    pub wait_ms: u64,
    /// Its priority in line.
    #[serde(default)]
    pub priority: u8,
    /// The string pairs that came with it.
    #[serde(default)]
    pub metadata: Metadata<'static>,
    /// When it came, in milliseconds since 1970; default: now.
    #[serde(default)]
    #[schemars(range(max = u64::MAX))]
    pub received_ms: u64,
}

impl PolicyRequest {
    /// Makes a request that somebody wrote down a possible one. `has` tells which fields they gave.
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

/// How busy the resource, the client and the node are. What is left out is 0.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct PolicyLoad {
    /// How many wait in the queue for the resource.
    #[schemars(range(max = u32::MAX))]
    pub queue_depth: u32,
    /// At most four of its holders.
    #[schemars(length(max = HOLDERS_MAX))]
    pub resource_holders: Vec<PolicyHolder>,
    /// How many locks the client holds in the whole service.
    #[schemars(range(max = u32::MAX))]
    pub client_held: u32,
    /// For how many it waits.
    #[schemars(range(max = u32::MAX))]
    pub client_queued: u32,
    /// How many proposals the node has queued.
    #[schemars(range(max = u32::MAX))]
    pub node_inflight: u32,
    /// How many it may queue.
    #[schemars(range(max = u32::MAX))]
    pub node_limit: u32,
    /// The median latency of recent acquires, in microseconds.
    #[schemars(range(max = u64::MAX))]
    pub p50_us: u64,
    /// Their 99th percentile.
    #[schemars(range(max = u64::MAX))]
    pub p99_us: u64,
    /// Log entries that are not applied yet.
    #[schemars(range(max = u64::MAX))]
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
    /// Its client id.
    pub client_id: String,
    /// For how long it has held the lock, in milliseconds.
    #[schemars(range(max = u64::MAX))]
    pub held_ms: u64,
    /// What is left of its lease, in milliseconds.
    #[schemars(range(max = u64::MAX))]
    pub remaining_ms: u64,
}

const HOLDER_FIELDS: &[Field] = &[
    Field::optional("client_id", Kind::Text),
    Field::optional("held_ms", Kind::Count),
    Field::optional("remaining_ms", Kind::Count),
];

words! {
    /// What a policy decides.
    #[derive(Default)]
    Verdict {
        /// The request goes on as it is.
        #[default]
        Allow = "allow",
        /// It is refused, with `code` and `reason`.
        Deny = "deny",
        /// It goes on with another `ttl_ms`, `wait_ms` or `priority`.
        Adjust = "adjust",
        /// It is refused for now, with `retry_after_ms` and `reason`.
        Shed = "shed",
    }
}

/// What a policy answers. Which of the optional fields are there follows from `verdict`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct PolicyOutcome {
    /// What it decides.
    pub verdict: Verdict,
    /// Why it denies, for programs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub code: Option<String>,
    /// Why it denies or sheds, for people.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The longest time to live, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    /// The longest wait, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub wait_ms: Option<u64>,
    /// The priority in line.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub priority: Option<u8>,
    /// When to try again, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub retry_after_ms: Option<u32>,
    /// Remarks for operators.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
}
