//! The events of clients and the concerns, as the journal stores them. The events of the cluster
//! itself are in the module `timeline`.
//!
//! An [`Entry`] is one [`Event`], or several like events with their count. A *counting entry* stands
//! for events whose own names the journal had no room for. Like events are merged only within a
//! *spell*, which is a series without a long pause and without an outage.
//!
//! These types are stored, so a change needs a new `row::FORMAT` and a migration.

use super::timeline::OUTAGE_MS_MIN;
use leasehold_core::{ClientId, ResourceName};
use leasehold_util::name_form::{common_name, hash_form};
use leasehold_wire::api::journal::JournalOperation;
use leasehold_wire::api::{JournalEntry, JournalKind, RefusalKind, Time};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::hash::Hash;

/// The code of the concern of a node that has no leader.
pub(crate) const NO_LEADER: &str = "no_leader";
/// The reason of a failed access to a lock outside the caller's scope.
pub(crate) const OUT_OF_SCOPE: &str = "out_of_scope";
/// The longest lock or client name that a counting entry keeps. It bounds the size of a segment,
/// two of which must fit into one message.
const NAME_BYTES_MAX: usize = 80;

/// One of a fixed set of words, such as `wait_timeout`.
pub(crate) type Word = Cow<'static, str>;

/// What has happened.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Event {
    /// A concern was present.
    Concern { code: Word, node: Option<u64>, domain: Option<String>, binding: Option<String> },
    /// A member did not answer.
    Silence { member: u64 },
    /// A client has used a grant after its end.
    StaleUse { attempt: Word, ended: Option<GrantEnd> },
    /// A grant has expired.
    Expiry,
    /// A long wait has ended with a grant.
    Wait,
    /// A waiter has left its queue because it cancelled, disconnected or lost its lease.
    GaveUp { how: Word },
    /// A request got an error with this `code`.
    Refusal {
        kind: RefusalKind,
        reason: Word,
        code: Word,
        operation: Option<JournalOperation>,
        rule: Option<Box<Rule>>,
    },
    /// A request has failed authentication or authorisation. A lock outside the caller's scope is
    /// not in the entry's names, where it would use up the room of the team that owns it.
    Access {
        reason: Word,
        operation: Option<JournalOperation>,
        principal: Option<String>,
        foreign_lock: Option<ResourceName>,
    },
}

/// How and when a grant has ended.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct GrantEnd {
    pub(crate) how: Word,
    pub(crate) at_ms: u64,
}

/// The binding, and the policy with its version, that has refused a request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Rule {
    pub(crate) binding: Option<String>,
    pub(crate) policy: Option<String>,
    pub(crate) version: Option<String>,
}

/// One event, or several alike.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) event: Event,
    pub(crate) names: Names,
    /// The time of the first event.
    pub(crate) at_ms: u64,
    /// The time of the last event.
    pub(crate) until_ms: u64,
    pub(crate) count: u64,
    /// How long the request waited, how long an expired grant was held, or how late a stale holder
    /// was. For several events, it is the longest of their times.
    pub(crate) took_ms: Option<u64>,
    /// The holder that blocked the request.
    pub(crate) behind: Option<ClientId>,
    pub(crate) token: Option<u64>,
    /// The explanation for people.
    pub(crate) detail: String,
    /// When the last outage before this entry began, or 0. See `Timeline::mark_last_outage`.
    #[serde(skip)]
    pub(crate) last_outage_at_ms: u64,
}

/// Whom an entry is about.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Names {
    /// The lock and the client, as far as they are known.
    Of { resource: Option<ResourceName>, client: Option<ClientId> },
    /// A counting entry has only what its events have in common.
    Counted(Box<Group>),
}

/// What is true of all events of a counting entry.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Group {
    /// `None` if the events may be of any domain.
    pub(crate) domain: Option<String>,
    /// The lock of all events, or empty if they have several.
    pub(crate) lock: String,
    /// The client of all events, or empty if they have several.
    pub(crate) client: String,
    /// The patterns of the locks and of the clients, such as `report-*`, if the names differ only
    /// in numbers and ids.
    pub(crate) patterns: Option<(String, String)>,
    /// Whether the events may belong to several spells.
    pub(crate) is_scattered: bool,
}

impl Event {
    /// The kind under which the API lists this event.
    pub(crate) fn kind(&self) -> JournalKind {
        match self {
            Self::Concern { .. } | Self::Silence { .. } => JournalKind::Concern,
            Self::StaleUse { .. } => JournalKind::StaleHolder,
            Self::Expiry => JournalKind::Expiry,
            Self::Wait => JournalKind::Wait,
            Self::GaveUp { .. } => JournalKind::GaveUp,
            Self::Refusal { kind: RefusalKind::Policy, .. } => JournalKind::Denial,
            Self::Refusal { kind: RefusalKind::Shed, .. } => JournalKind::Shed,
            Self::Refusal { reason, .. } if reason == "wait_timeout" => JournalKind::Timeout,
            Self::Refusal { .. } => JournalKind::Refusal,
            Self::Access { .. } => JournalKind::Access,
        }
    }

    /// The API's `reason`, or an empty text.
    pub(crate) fn reason(&self) -> &str {
        match self {
            Self::Concern { code: word, .. }
            | Self::StaleUse { attempt: word, .. }
            | Self::GaveUp { how: word }
            | Self::Refusal { reason: word, .. }
            | Self::Access { reason: word, .. } => word,
            Self::Silence { .. } => "members_unreachable",
            Self::Expiry | Self::Wait => "",
        }
    }

    pub(crate) fn binding(&self) -> Option<&str> {
        match self {
            Self::Concern { binding, .. } => binding.as_deref(),
            Self::Refusal { rule: Some(rule), .. } => rule.binding.as_deref(),
            _ => None,
        }
    }

    /// What happened, without to whom. Events with the same cause are like events.
    pub(super) fn cause(&self) -> impl Hash {
        // A refusal's fields are all part of its cause.
        let refusal = matches!(self, Self::Refusal { .. }).then_some(self);
        (self.kind(), self.reason(), self.binding(), refusal)
    }

    /// This event with nothing but its kind and its reason.
    pub(super) fn in_general(&self) -> Self {
        let reason = Word::Owned(self.reason().to_owned());
        match self {
            Self::Concern { .. } | Self::Silence { .. } => {
                Self::Concern { code: reason, node: None, domain: None, binding: None }
            }
            Self::StaleUse { .. } => Self::StaleUse { attempt: reason, ended: None },
            Self::Refusal { kind, .. } => {
                Self::Refusal { kind: *kind, reason, code: "".into(), operation: None, rule: None }
            }
            Self::Access { .. } => {
                Self::Access { reason, operation: None, principal: None, foreign_lock: None }
            }
            Self::Expiry | Self::Wait | Self::GaveUp { .. } => self.clone(),
        }
    }
}

impl Names {
    pub(crate) const NONE: Self = Self::Of { resource: None, client: None };

    pub(crate) fn of(resource: &ResourceName, client: &ClientId) -> Self {
        Self::Of { resource: Some(resource.clone()), client: Some(client.clone()) }
    }
}

impl Entry {
    pub(crate) fn new(event: Event, names: Names, at_ms: u64) -> Self {
        Self {
            event,
            names,
            at_ms,
            until_ms: at_ms,
            count: 1,
            took_ms: None,
            behind: None,
            token: None,
            detail: String::new(),
            last_outage_at_ms: 0,
        }
    }

    pub(crate) fn is(&self, kind: JournalKind) -> bool {
        self.event.kind() == kind
    }

    /// The longest pause within one spell of such events. It is short for concerns and for refusals
    /// without a leader, because otherwise two brief troubles would read as one long one.
    pub(super) fn pause_max_ms(&self) -> u64 {
        let is_unavailable = JournalEntry::UNAVAILABLE.contains(&self.event.reason());
        let is_of_cluster = is_unavailable || self.is(JournalKind::Concern);
        if is_of_cluster { JournalEntry::CLUSTER_CALM_MS } else { JournalEntry::CALM_MS }
    }

    /// Whether the two entries belong to one spell.
    pub(super) fn is_near(&self, other: &Self) -> bool {
        let pause_ms =
            self.at_ms.max(other.at_ms).saturating_sub(self.until_ms.min(other.until_ms));
        self.last_outage_at_ms == other.last_outage_at_ms && pause_ms <= self.pause_max_ms()
    }

    pub(crate) fn resource(&self) -> Option<&ResourceName> {
        let Names::Of { resource, .. } = &self.names else { return None };
        resource.as_ref()
    }

    pub(crate) fn client(&self) -> Option<&ClientId> {
        let Names::Of { client, .. } = &self.names else { return None };
        client.as_ref()
    }

    /// `None` unless this is a counting entry.
    pub(crate) fn group(&self) -> Option<&Group> {
        let Names::Counted(group) = &self.names else { return None };
        Some(group)
    }

    pub(crate) fn is_counting(&self) -> bool {
        self.group().is_some()
    }

    pub(crate) fn domain(&self) -> Option<&str> {
        match (&self.names, &self.event) {
            (Names::Counted(group), _) => group.domain.as_deref(),
            (_, Event::Concern { domain, .. }) => domain.as_deref(),
            _ => self.resource().map(ResourceName::domain),
        }
    }

    /// The lock and the client that all events of this entry have. A name is empty if it is
    /// unknown, or if the events differ in it.
    pub(crate) fn shared_names(&self) -> (&str, &str) {
        match &self.names {
            Names::Counted(group) => (&group.lock, &group.client),
            Names::Of { resource, client } => (
                resource.as_ref().map_or("", ResourceName::as_str),
                client.as_ref().map_or("", ClientId::as_str),
            ),
        }
    }

    /// The patterns of this entry's locks and clients. For an entry with names, the patterns are
    /// those names, unless they are too long.
    pub(crate) fn patterns(&self) -> Option<(&str, &str)> {
        if let Some(group) = self.group() {
            return group.patterns.as_ref().map(|(lock, client)| (&**lock, &**client));
        }
        let (lock, client) = self.shared_names();
        let fits = lock.len().max(client.len()) <= NAME_BYTES_MAX;
        (!lock.is_empty() && fits).then_some((lock, client))
    }

    /// Begins a counting entry with this entry's count and times.
    pub(super) fn to_counting(&self, event: Event, group: Group) -> Self {
        let kept = |name: &str| if name.len() <= NAME_BYTES_MAX { name.into() } else { "".into() };
        let (lock, client) = self.shared_names();
        let names =
            Names::Counted(Box::new(Group { lock: kept(lock), client: kept(client), ..group }));
        let Self { until_ms, count, took_ms, last_outage_at_ms, .. } = *self;
        Self { until_ms, count, took_ms, last_outage_at_ms, ..Self::new(event, names, self.at_ms) }
    }

    /// Adds the events of `other` to this entry, which keeps only what is true of both.
    pub(crate) fn absorb(&mut self, other: &Self) {
        if let Names::Counted(group) = &mut self.names {
            let (lock, client) = other.shared_names();
            for (own, name) in [(&mut group.lock, lock), (&mut group.client, client)] {
                if own != name {
                    own.clear();
                }
            }
            if let (Some(own), Some((lock, client))) = (&mut group.patterns, other.patterns()) {
                *own = (common_name(&own.0, lock), common_name(&own.1, client));
            }
        } else if self.detail != other.detail {
            // One binding can have several rules, and only their explanations tell them apart.
            // Keeping one explanation would blame that rule for the denials of another.
            let is_same_form = hash_form(&self.detail) == hash_form(&other.detail);
            self.detail =
                if is_same_form { common_name(&self.detail, &other.detail) } else { String::new() };
        }
        self.behind.take_if(|holder| other.behind.as_ref() != Some(holder));
        self.at_ms = self.at_ms.min(other.at_ms);
        self.until_ms = self.until_ms.max(other.until_ms);
        self.count = self.count.saturating_add(other.count);
        self.took_ms = self.took_ms.max(other.took_ms);
    }

    /// Converts the entry into the type that the API returns.
    pub(crate) fn into_api(self) -> JournalEntry {
        let unless_empty = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        let mut listed = JournalEntry::new(self.event.kind(), Time(self.at_ms));
        listed.until = Time(self.until_ms);
        listed.count = self.count;
        listed.reason = unless_empty(self.event.reason());
        listed.binding = self.event.binding().map(str::to_owned);
        listed.domain = self.domain().map(str::to_owned);
        listed.resource = self.resource().map(ResourceName::to_string);
        listed.client_id = self.client().map(ClientId::to_string);
        listed.detail = unless_empty(&self.detail);
        listed.behind = self.behind.as_ref().map(ClientId::to_string);
        listed.token = self.token;
        if let Some(group) = self.group() {
            let (lock, client) = self.patterns().unwrap_or_default();
            listed.others = true;
            listed.scattered = group.is_scattered;
            listed.resource_pattern = unless_empty(lock);
            listed.client_pattern = unless_empty(client);
        }
        match self.event {
            Event::Concern { node, .. } => listed.node = node,
            Event::Silence { member } => {
                listed.node = Some(member);
                listed.detail = Some(format!("Node {member} did not answer."));
            }
            Event::StaleUse { .. } => listed.late_ms = self.took_ms,
            Event::Expiry => {
                let granted_ms = self.took_ms.map(|held_ms| self.at_ms.saturating_sub(held_ms));
                listed.held_ms = self.took_ms;
                // A grant can be dated in the first moments of an outage.
                let outage_ms = self.last_outage_at_ms;
                let is_held = |granted_ms| outage_ms > 0 && granted_ms < outage_ms + OUTAGE_MS_MIN;
                listed.held_in_outage = self.count == 1 && granted_ms.is_some_and(is_held);
            }
            Event::Wait | Event::GaveUp { .. } => listed.waited_ms = self.took_ms,
            Event::Refusal { operation, rule, .. } => {
                let rule = rule.unwrap_or_default();
                listed.policy = rule.policy;
                listed.version = rule.version;
                listed.operation = operation;
                listed.waited_ms = self.took_ms;
            }
            Event::Access { operation, principal, .. } => {
                listed.operation = operation;
                listed.principal = principal;
            }
        }
        listed
    }
}
