//! `GET /v1/journal`: the notable events in a period of the last week, over all nodes.
//!
//! The *journal* is the record of statistics and events that every node keeps for the dashboard. It
//! is stored in time *steps*, so a period is rounded to those. Its size is bounded: similar events
//! share one [`JournalEntry`], and in a flood some are counted without their lock or client. A
//! *concern* is a problem that `/v1/attention` lists, and a *stale holder* is a client that uses a
//! grant after its end. A *binding* applies a policy to a set of resources. A *shed* request was
//! refused because of load.

use crate::api::ChangedBinding;
use crate::api::schema;
use crate::api::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;

/// The notable events of a period.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct Journal {
    /// The start of the period, rounded down to a step, and not before the step of `kept_since`.
    pub from: Time,
    /// The end of the period, rounded up to a step, and not in the future.
    pub to: Time,
    /// The earliest time that the journal covers.
    pub kept_since: Time,
    /// The events, newest first. A flood of similar events shares one entry.
    pub entries: Vec<JournalEntry>,
    /// The events of the kinds `member`, `action` and `access`, newest first. These kinds never
    /// appear in `entries`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub actions: Vec<JournalEntry>,
    /// The numbers of events in `entries` by kind, most frequent first.
    pub counts: Vec<JournalCount>,
    /// Whether some events may match the filters or the scope without being listed. Either they
    /// were counted without their lock or client, or not all audit records could be searched.
    pub capped: bool,
    /// The start of each outage that touches the period, oldest first, whichever kinds were asked
    /// for. Events on the two sides of an outage do not belong together.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outage_starts: Vec<Time>,
    /// The periods for which the journal is incomplete, oldest first.
    pub gaps: Vec<JournalGap>,
    /// The ids of the members that do not respond now.
    pub missing_nodes: Vec<u64>,
}

impl Journal {
    /// How far back the journal reaches: seven days.
    pub const KEPT_MS: u64 = 7 * 86_400_000;

    /// A period without events.
    #[must_use]
    pub fn new(from: Time, to: Time, kept_since: Time) -> Self {
        Self {
            from,
            to,
            kept_since,
            entries: Vec::new(),
            actions: Vec::new(),
            counts: Vec::new(),
            capped: false,
            outage_starts: Vec::new(),
            gaps: Vec::new(),
            missing_nodes: Vec::new(),
        }
    }

    /// Moves `actions` into `entries`, newest first, and counts all entries again. `counts` then
    /// has the most serious kind first.
    #[must_use]
    pub fn merged(mut self) -> Self {
        self.entries.append(&mut self.actions);
        self.entries.sort_by_key(|entry| Reverse((entry.at, entry.kind)));
        self.counts.clear();
        for entry in &self.entries {
            match self.counts.iter_mut().find(|row| row.kind == entry.kind) {
                Some(row) => row.count = row.count.saturating_add(entry.count),
                None => self.counts.push(JournalCount::new(entry.kind, entry.count)),
            }
        }
        self.counts.sort_by_key(|row| row.kind.rank());
        self
    }
}

words! {
    /// The kind of a journal event.
    #[non_exhaustive]
    JournalKind {
        /// No majority of the cluster had a leader, so nothing was granted, renewed or released. With the reason
        /// `unconfirmed`, the node that answers may only be cut off from the others. With the reason
        /// `standstill`, the leader `node` was frozen or committed nothing for 5 s or more.
        Outage = "outage",
        /// A node started.
        Start = "start",
        /// A node shut down.
        Stop = "stop",
        /// A node ended without shutting down. It stopped working at some moment between `at` and
        /// `until`, and may have been frozen from then until its end. With the reason `silent` it
        /// has not been heard of since `at`, and may have gone on running.
        Crash = "crash",
        /// A node became the leader.
        Leader = "leader",
        /// A binding was changed or deleted.
        Binding = "binding",
        /// A concern was listed by `/v1/attention`.
        Concern = "concern",
        /// A client used a grant after its end.
        StaleHolder = "stale_holder",
        /// A grant expired.
        Expiry = "expiry",
        /// A client got its lock after a wait of a second or more.
        Wait = "wait",
        /// A wait timed out.
        Timeout = "timeout",
        /// A waiter cancelled, hung up or lost its lease.
        GaveUp = "gave_up",
        /// A policy denied a request, or could not be evaluated.
        Denial = "denial",
        /// A request was shed.
        Shed = "shed",
        /// A request was refused for another reason, for example because the lock was held.
        Refusal = "refusal",
        /// A member was added, promoted or removed.
        Member = "member",
        /// An operator did something else that the audit records.
        Action = "action",
        /// A credential was missing, not valid, or did not permit a request for a lock or a lease. The
        /// reason is `unauthenticated`, `not_permitted` or `out_of_scope`, or `tls` for a request
        /// that came without TLS.
        Access = "access",
    }
}

impl JournalKind {
    /// The position of this kind when the most serious comes first. Kinds that affect all clients
    /// come before those that affect some, and purely informative ones come last.
    #[must_use]
    pub const fn rank(self) -> u8 {
        match self {
            Self::Outage => 0,
            Self::Crash => 1,
            Self::Shed => 2,
            Self::StaleHolder => 3,
            Self::Expiry => 4,
            Self::Denial => 5,
            Self::Access => 6,
            Self::Timeout => 7,
            Self::Wait => 8,
            Self::GaveUp => 9,
            Self::Member => 10,
            Self::Action => 11,
            Self::Concern => 12,
            Self::Refusal => 13,
            Self::Binding => 14,
            Self::Leader => 15,
            Self::Stop => 16,
            Self::Start => 17,
        }
    }
}

words! {
    /// The operation of a refused request.
    #[non_exhaustive]
    JournalOperation {
        /// An acquire.
        Acquire = "acquire",
        /// A renewal of a grant.
        Renew = "renew",
        /// A release.
        Release = "release",
        /// Any other operation, such as the keep-alive of a lease or the cancellation of a wait.
        Other = "other",
    }
}

words! {
    /// The reason why a node did not run.
    #[non_exhaustive]
    AbsenceCause {
        /// The node ended without shutting down.
        Crash = "crash",
        /// The node shut down.
        Stop = "stop",
        /// The node's process was frozen.
        Freeze = "freeze",
        /// The node did not answer when the outage ended, so the reason is unknown.
        Silence = "silence",
    }
}

/// A node that did not run during an outage, or during a part of it.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema,
)]
#[non_exhaustive]
pub struct AbsentNode {
    /// The reason why a node did not run.
    pub cause: AbsenceCause,
    /// The id of the node.
    pub node: u64,
}

impl AbsentNode {
    /// A node that did not run for this reason.
    #[must_use]
    pub fn new(node: u64, cause: AbsenceCause) -> Self {
        Self { cause, node }
    }

    /// Sentences such as "Nodes 1, 3 froze." for a sorted list, or `None` if it is empty.
    #[must_use]
    pub fn describe(nodes: &[Self]) -> Option<String> {
        let sentences = nodes.chunk_by(|one, next| one.cause == next.cause).map(|alike| {
            let noun = if alike.len() == 1 { "Node" } else { "Nodes" };
            let ids = Vec::from_iter(alike.iter().map(|it| it.node.to_string()));
            let verb = match alike[0].cause {
                AbsenceCause::Crash => "crashed",
                AbsenceCause::Stop => "shut down",
                AbsenceCause::Freeze => "froze",
                AbsenceCause::Silence => "did not answer",
            };
            format!("{noun} {} {verb}.", ids.join(", "))
        });
        sentences.reduce(|text, next| format!("{text} {next}"))
    }
}

/// A journal entry: one event, or several similar events.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct JournalEntry {
    /// The kind of a journal event.
    pub kind: JournalKind,
    /// The time when the event began or first occurred.
    pub at: Time,
    /// The time when the event last occurred or was last seen.
    pub until: Time,
    /// The number of events in this entry.
    pub count: u64,
    /// Whether this entry sums up events of its kind, reason and domain that have no entry of
    /// their own. It names a binding or a pattern only if that holds for all of them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub others: bool,
    /// Whether this entry sums up the events for which the journal had no room. Long quiet periods
    /// may lie between them, whereas no other entry counts events across an outage or a pause of 5
    /// minutes. If it is set, so is `others`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub scattered: bool,
    /// Whether an outage or a concern may have lasted longer than from `at` to `until`. That is so
    /// if an outage follows the loss of a node, which the others notice late, or if a concern
    /// reaches the start or the end of the period.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub at_least: bool,
    /// Whether an outage began while the expired grant was held. An outage extends every lease.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub held_in_outage: bool,
    /// The nodes that are known to have been down, frozen or silent during an outage.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<AbsentNode>,
    /// The operation that was refused, if the event is a refusal and the operation is on record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operation: Option<JournalOperation>,
    /// A refusal's reason as in `/v1/refusals`, a concern's code, what a stale holder tried
    /// (`renewal`, `release`, `fence_check`), how a waiter gave up (`cancelled`,
    /// `disconnected`, `lease_ended`), or an action as in `/v1/audit`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The message of the policy, the error or the operator, if any. For a concern, what was found,
    /// without the advice. For an outage, `nodes` in words.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    /// The id of the node, if the event concerns one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<u64>,
    /// The name of the domain, if the event concerns one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub domain: Option<String>,
    /// The name of the lock, if the event concerns one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resource: Option<String>,
    /// The id of the client, if the event concerns one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_id: Option<String>,
    /// The fencing token of the grant, if the event concerns one. For several events, the token of
    /// one of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::token")]
    pub token: Option<u64>,
    /// The binding that refused the request or was changed, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub binding: Option<String>,
    /// The name of the policy that refused the request, if one did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
    /// The version of the policy that refused the request, if one did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub version: Option<String>,
    /// The total time in the queue, in milliseconds. For several events, the longest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub waited_ms: Option<u64>,
    /// The client that held the lock longest during the wait. For a timeout or a refusal, the
    /// client that held it at that moment.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub behind: Option<String>,
    /// The time for which an expired grant was held, in milliseconds. For several events, the
    /// longest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_ms: Option<u64>,
    /// The time from the end of a grant to its last use by a stale holder, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub late_ms: Option<u64>,
    /// The principal that acted, or whose credential was refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub principal: Option<String>,
    /// The object of an operator's action, as in `/v1/audit`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// The parts of `target`, if the action changed or deleted a binding.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub change: Option<Box<ChangedBinding>>,
    /// The result of an action as in `/v1/audit`, unless it is `done`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<String>,
    /// The name of the locks, with `*` for the numbers and ids in which they differ. An entry has
    /// it if `others` is set and all of its events belong to one job.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resource_pattern: Option<String>,
    /// The id of the clients, with `*` for the parts that differ. It comes with `resource_pattern`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_pattern: Option<String>,
}

impl JournalEntry {
    /// A pause between similar events that is longer than this is called a *calm*. It ends their
    /// entry, and their incident on the dashboard. It is this long because many jobs run only once
    /// in a few minutes.
    pub const CALM_MS: u64 = 300_000;
    /// The same limit for concerns, and for refusals without a leader. It is short, because
    /// otherwise two brief outages would read as one long one.
    pub const CLUSTER_CALM_MS: u64 = 3_000;
    /// The reasons with which a cluster refuses requests while it has no working leader.
    pub const UNAVAILABLE: [&'static str; 5] =
        ["no_leader", "not_ready", "outcome_unknown", "request_timeout", "shutting_down"];

    /// Whether this counts requests that were refused because the cluster had no working leader.
    #[must_use]
    pub fn is_unavailable(&self) -> bool {
        let reason = self.reason.as_deref().unwrap_or_default();
        self.kind == JournalKind::Refusal && Self::UNAVAILABLE.contains(&reason)
    }

    /// Whether this is a concern whose figures and names may have changed while it lasted. The
    /// entry then has those that were reported last.
    #[must_use]
    pub fn has_changing_text(&self) -> bool {
        self.kind == JournalKind::Concern && self.reason.as_deref() != Some("no_leader")
    }

    /// One event without any of the optional fields.
    #[must_use]
    pub fn new(kind: JournalKind, at: Time) -> Self {
        Self {
            kind,
            at,
            until: at,
            count: 1,
            others: false,
            scattered: false,
            at_least: false,
            held_in_outage: false,
            nodes: Vec::new(),
            operation: None,
            reason: None,
            detail: None,
            node: None,
            domain: None,
            resource: None,
            client_id: None,
            token: None,
            binding: None,
            policy: None,
            version: None,
            waited_ms: None,
            behind: None,
            held_ms: None,
            late_ms: None,
            principal: None,
            target: None,
            change: None,
            result: None,
            resource_pattern: None,
            client_pattern: None,
        }
    }
}

/// The count of the journal's events of one kind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct JournalCount {
    /// The kind of a journal event.
    pub kind: JournalKind,
    /// The number of events of this kind.
    pub count: u64,
}

impl JournalCount {
    /// A count of this kind.
    #[must_use]
    pub fn new(kind: JournalKind, count: u64) -> Self {
        Self { kind, count }
    }
}

/// A period that is missing from the journal, usually the last seconds before a crash.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct JournalGap {
    /// The start of the missing period.
    pub from: Time,
    /// The end of the missing period.
    pub to: Time,
    /// The id of the node whose record is lost. Absent if the records of all nodes are lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<u64>,
    /// Whether the leader's record is lost. If false, only the refusals that a follower sent are
    /// lost.
    pub leader: bool,
}

impl JournalGap {
    /// A period for which the records of all nodes are lost.
    #[must_use]
    pub fn new(from: Time, to: Time) -> Self {
        Self { from, to, node: None, leader: true }
    }
}
