//! `GET /v1/stats`, `GET /v1/attention` and `GET /v1/config`: what the service reports about
//! itself. These are its counts and usage of limits, its *concerns* (problems that need an
//! operator's attention), and a node's effective settings.
//!
//! A *revision* is the sequence number of a change to the service's state. A *binding* applies a
//! policy to a set of resources.

use crate::api::why::Usage;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// The service's counts, usage of limits and request latency.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Stats<'a> {
    /// The id of the responding node.
    pub node_id: u64,
    /// The id of the cluster: 32 hexadecimal digits. A restore creates a new id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<Cow<'a, str>>,
    /// The id of the leader, if there is one.
    pub leader: Option<u64>,
    /// The version of the responding node.
    pub version: Cow<'a, str>,
    /// The time since the responding node started, in milliseconds.
    pub uptime_ms: u64,
    /// The revision of the newest change. Opaque.
    pub revision: Cow<'a, str>,
    /// The most recently issued fencing token.
    pub last_token: u64,
    /// The number of locks that have holders or waiters.
    pub locks: u64,
    /// The number of live grants.
    pub grants: u64,
    /// The number of queued requests.
    pub waiters: u64,
    /// The number of live leases.
    pub leases: u64,
    /// The number of clients that the service keeps state for.
    pub clients: u64,
    /// The revision of the oldest event that `watch` can still replay. Absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oldest_event: Option<Cow<'a, str>>,
    /// The number of open `watch` streams on this node.
    pub watch_streams: u64,
    /// Every limit and its usage.
    pub usage: Vec<Usage<'a>>,
    /// The request latency on this node since it started, by route.
    pub latency: Vec<Latency<'a>>,
}

/// The request latency of one route.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Latency<'a> {
    /// The name of the route.
    pub route: Cow<'a, str>,
    /// The number of requests.
    pub count: u64,
    /// The median latency in milliseconds, rounded up to a histogram bucket.
    pub p50_ms: f64,
    /// The 99th percentile latency in milliseconds, rounded up to a histogram bucket.
    pub p99_ms: f64,
}

/// The problems that need an operator's attention.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Attention<'a> {
    /// The current concerns, most severe first; empty if there are none.
    pub items: Vec<Concern<'a>>,
}

/// One problem that needs attention.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Concern<'a> {
    /// The severity of a concern.
    pub severity: Severity,
    /// The machine-readable code of the concern.
    pub code: Cow<'a, str>,
    /// A human-readable description of the concern and its remedy.
    pub message: Cow<'a, str>,
    /// The start of `message` that says what was found, without the advice. It is not sent.
    #[serde(skip)]
    pub finding: Cow<'a, str>,
    /// The measured value that raised the concern. Its unit depends on `code`.
    pub value: u64,
    /// The threshold that `value` is compared with.
    pub threshold: u64,
    /// The node, lock, client, domain or binding that a concern refers to.
    #[serde(default, skip_serializing_if = "About::is_nothing")]
    pub about: About,
    /// A command that shows details or fixes the problem, if there is one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
    /// The kinds of callers that are limited in the domain, up to 16. Only `holders_slow` has any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kinds: Vec<LimitedKind>,
}

/// Callers with the same hold target and class of wait, most of whose holders outlast that target.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct LimitedKind {
    /// The hold target of these callers, in milliseconds.
    pub hold_target_ms: u64,
    /// The class of their wait.
    pub wait: WaitClass,
    /// The number of their grants that are still held, and were made within the last two targets.
    pub holders: u64,
    /// The most holders that are admitted at a time.
    pub limit: u64,
    /// The number of their acquires that were refused since they became limited.
    pub refused: u64,
}

words! {
    /// The time for which a caller is willing to wait for its lock.
    WaitClass {
        /// The caller does not wait, or has set `shed_early`.
        None = "none",
        /// The caller waits for up to 5 s.
        Short = "short",
        /// The caller waits for over 5 s.
        Long = "long",
    }
}

impl WaitClass {
    /// The class in words, to follow "callers with".
    #[must_use]
    pub fn describe(self) -> &'static str {
        match self {
            Self::None => "no wait",
            Self::Short => "a wait of up to 5 s",
            Self::Long => "a wait of over 5 s",
        }
    }
}

impl<'a> Concern<'a> {
    /// A concern whose message is only its finding, without `about` and `command`.
    pub fn new(
        severity: Severity,
        code: &'a str,
        finding: impl Into<Cow<'a, str>>,
        value: u64,
        threshold: u64,
    ) -> Self {
        let finding: Cow<'a, str> = finding.into();
        Self {
            severity,
            code: code.into(),
            message: finding.clone(),
            finding,
            value,
            threshold,
            about: About::default(),
            command: None,
            kinds: Vec::new(),
        }
    }

    /// Appends sentences to the message that apply only while the concern lasts: what follows from
    /// the finding, and what to do about it.
    #[must_use]
    pub fn advise(self, advice: &str) -> Self {
        Self { message: format!("{} {advice}", self.message).into(), ..self }
    }

    /// Sets the node, lock, client, domain or binding that the concern refers to.
    #[must_use]
    pub fn about(self, about: About) -> Self {
        Self { about, ..self }
    }

    /// The message with the reporting node's id in the place of "this node", for a reader who sees
    /// the concerns of several nodes. If the message then still does not name the node, a sentence
    /// is appended that does.
    #[must_use]
    pub fn message_naming_node(&self) -> String {
        self.naming_node(&self.message)
    }

    /// Like [`Concern::message_naming_node`], for the finding alone.
    #[must_use]
    pub fn finding_naming_node(&self) -> String {
        self.naming_node(&self.finding)
    }

    fn naming_node(&self, text: &str) -> String {
        let Some(id) = self.about.node else { return text.to_owned() };
        let name = format!("node {id}");
        let text = text.replace("this node", &name).replace("This node", &format!("Node {id}"));
        if text.to_lowercase().contains(&name) {
            return text;
        }
        format!("{}. This was seen on {name}.", text.trim_end_matches('.'))
    }

    /// Sets the command that shows details or fixes the problem.
    #[must_use]
    pub fn see(self, command: impl Into<String>) -> Self {
        Self { command: Some(command.into()), ..self }
    }
}

/// The node, lock, client, domain or binding that a concern refers to.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct About {
    /// The id of the node that reports the concern.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub node: Option<u64>,
    /// The name of the affected lock, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resource: Option<String>,
    /// The id of the affected client, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    /// The name of the affected domain, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub domain: Option<String>,
    /// The name of the affected binding, if any.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub binding: Option<String>,
    /// Whether `resource` is only the latest of the affected locks. It is not sent.
    #[serde(skip)]
    pub is_lock_an_example: bool,
    /// Whether `client_id` is only the latest of the affected clients. It is not sent.
    #[serde(skip)]
    pub is_client_an_example: bool,
}

/// The severity of a concern.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    /// Requests are refused or lost now.
    Critical,
    /// Requests may soon be refused or lost.
    Warning,
}

/// The effective settings of the responding node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Config<'a> {
    /// The settings, in the order of `leasehold serve --help`. Secrets are left out.
    pub settings: Vec<Setting<'a>>,
}

/// One effective setting of a node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Setting<'a> {
    /// The key of the setting.
    pub name: Cow<'a, str>,
    /// The value of the setting, as text.
    pub value: Cow<'a, str>,
    /// The source of the value: `default`, a file, a variable, `flag`, or `cluster` if the
    /// replicated value overrides this node's own.
    pub origin: Cow<'a, str>,
}

impl About {
    fn is_nothing(&self) -> bool {
        *self == Self::default()
    }
}
