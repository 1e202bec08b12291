//! `GET /v1/watch`: the changes of the service's state, in order, as server-sent events. A
//! *revision* is the sequence number of a change.
//!
//! Each event of the stream has the revision as its `id:`, its kind as `event:`, and an [`Event`]
//! as `data:`. If the service no longer has the changes between two revisions, it sends the kind
//! [`Gap::EVENT`] with a [`Gap`] as the data.
//!
//! A *lease for many grants* is one that a client has opened itself, to renew many locks together.
//! A *binding* applies a policy to a set of resources.

use crate::api::acquire::PolicyVerdict;
use crate::api::mode::Mode;
use crate::api::release::WorkOutcome;
use crate::api::schema;
use crate::api::time::Time;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// A change of the service's state. The kind in `event` determines which optional fields are
/// present.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct Event<'a> {
    /// The revision of the change. Opaque: pass it as `from` to resume the stream.
    pub revision: Cow<'a, str>,
    /// The kind of change.
    pub event: EventKind,
    /// The time of the change, by the leader's wall clock.
    pub happened_at: Time,
    /// The name of the lock, if the event names one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resource: Option<Cow<'a, str>>,
    /// The domain whose settings changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub domain: Option<Cow<'a, str>>,
    /// The id of the client, if the event names one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_id: Option<Cow<'a, str>>,
    /// The fencing token of the grant, if the event concerns one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::token")]
    pub token: Option<u64>,
    /// The lock mode, in an event about a grant and in `queued`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mode: Option<Mode>,
    /// The priority of the request. Present only in `queued`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub priority: Option<u8>,
    /// The time to live of the lease, in milliseconds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ttl_ms: Option<u64>,
    /// The time when the lock was granted, in an event that ends a grant.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub granted_at: Option<Time>,
    /// The reason why the waiter left the queue, or why the lease ended. Present only in `left` and
    /// `lease_ended`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub how: Option<Cow<'a, str>>,
    /// The outcome of the work. Absent unless the release gave one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outcome: Option<WorkOutcome>,
    /// The exit code of the work. Absent unless the release gave one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exit_code: Option<u8>,
    /// The operator's principal. Present only in `audited`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub by: Option<Cow<'a, str>>,
    /// The operator's action, as in `/v1/audit`. Present only in `audited` and `policy_changed`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub action: Option<Cow<'a, str>>,
    /// The reason that the operator gave. Present only in `audited`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reason: Option<Cow<'a, str>>,
    /// The outcome of the operator's action: `done`, or the reason why it had no effect. Present
    /// only in `audited`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<Cow<'a, str>>,
    /// The policy or binding that changed. Present only in `policy_changed`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<Cow<'a, str>>,
    /// The policies' verdicts on the acquire request. Present only in `granted`, if a policy
    /// evaluated the request.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub policies: Vec<PolicyVerdict<'a>>,
}

impl<'a> Event<'a> {
    /// A change without any of the optional fields.
    #[must_use]
    pub fn new(revision: u64, event: EventKind, happened_at: Time) -> Self {
        Self { revision: revision.to_string().into(), event, happened_at, ..Self::default() }
    }
}

macro_rules! kinds {
    ($($(#[$doc:meta])* $variant:ident = $word:literal;)+) => {
        /// The kind of an event. Clients should skip kinds that they do not know.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize, JsonSchema)]
        pub enum EventKind {
            $($(#[$doc])* #[serde(rename = $word)] $variant,)+
            /// A kind that a newer release added.
            #[default]
            #[serde(other, rename = "other")]
            Other,
        }

        impl EventKind {
            /// All kinds that this release sends, which excludes `Other`.
            pub const ALL: &'static [Self] = &[$(Self::$variant,)+];

            /// The kind's name in the stream.
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$variant => $word,)+ Self::Other => "other" }
            }
        }
    };
}

kinds! {
    /// A lease for many grants was opened.
    LeaseOpened = "lease_opened";
    /// The TTL of a lease changed.
    LeaseChanged = "lease_changed";
    /// A lease with very many grants or waiters completed one of the several steps in which it
    /// ends.
    LeaseEnding = "lease_ending";
    /// A lease for many grants ended.
    LeaseEnded = "lease_ended";
    /// A request joined the queue.
    Queued = "queued";
    /// A request left the queue without a grant.
    Left = "left";
    /// A lock was granted.
    Granted = "granted";
    /// The holder released the lock.
    Released = "released";
    /// The grant expired.
    Expired = "expired";
    /// An operator force-released the lock.
    Forced = "forced";
    /// An operator revoked the grant's lease.
    Revoked = "revoked";
    /// The client did not confirm the grant within `claim_ms`.
    PassedOn = "passed_on";
    /// A restore or recovery ended the grant.
    Restored = "restored";
    /// An operator is force-releasing the grant, so it can no longer be renewed.
    Draining = "draining";
    /// An operator performed or attempted an action. The audit log has the details.
    Audited = "audited";
    /// The limits of the service changed.
    LimitsChanged = "limits_changed";
    /// The settings of a domain changed.
    DomainChanged = "domain_changed";
    /// The oldest records of the history were dropped.
    HistoryTrimmed = "history_trimmed";
    /// A policy or a binding changed.
    PolicyChanged = "policy_changed";
}

/// Events that are no longer retained. The watcher must read the current state again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Gap<'a> {
    /// The revision after which changes are missing.
    pub from: Cow<'a, str>,
    /// The last revision that is missing; the stream goes on after it.
    pub to: Cow<'a, str>,
}

impl Gap<'_> {
    /// The kind of a gap in the stream.
    pub const EVENT: &'static str = "gap";
}
