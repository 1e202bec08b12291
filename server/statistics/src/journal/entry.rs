//! The notable events, as they are stored. The order of fields and variants is the format.

use leasehold_core::{ClientId, ResourceName};
use leasehold_util::name_form::{common_name, hash_form};
use leasehold_wire::api::journal::JournalOperation;
use leasehold_wire::api::{JournalEntry, JournalKind, RefusalKind, Time};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::hash::Hash;
use std::ops::Range;

/// The code of the concern of a node that has no leader.
pub(crate) const NO_LEADER: &str = "no_leader";

// The reasons of a failed access. Stored journals have no kind for it, only these reasons.
pub(crate) const UNAUTHENTICATED: &str = "unauthenticated";
pub(crate) const NOT_PERMITTED: &str = "not_permitted";
pub(crate) const OUT_OF_SCOPE: &str = "out_of_scope";
/// Marks a concern whose node is the silent member. In release 0.5 it is the node that asked.
const SILENT: &str = "silent";
/// The reason of an outage in which the leader stood still. Such an outage is stored as a concern,
/// because release 0.6.0 could not read a new kind.
pub(crate) const STANDSTILL: &str = "standstill";
/// An entry that counts others keeps no longer name. Two full segments must fit into one message.
const NAME_BYTES_MAX: usize = 80;
/// A concern is noted each second, and nodes tick apart. Two that are closer than this are one.
pub(super) const SAME_SPELL_MS: u64 = 3_000;
/// The operation of a refusal is stored as its place in this list.
const OPERATIONS: [JournalOperation; 4] = {
    use JournalOperation::{Acquire, Other, Release, Renew};
    [Acquire, Renew, Release, Other]
};
/// The stored mark of a scattered entry.
const SCATTERED: u64 = u64::MAX;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Kind {
    Concern,
    StaleHolder,
    Expiry,
    Wait,
    GaveUp,
    Refusal(RefusalKind),
}

/// One event, or several alike.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    pub(crate) kind: Kind,
    /// One of a closed set of words, or empty.
    pub(crate) reason: Cow<'static, str>,
    pub(crate) at_ms: u64,
    pub(crate) until_ms: u64,
    pub(crate) count: u64,
    pub(crate) names: Names,
    /// The wait, the hold before an expiry, or the lateness of a stale holder. Of several, the longest.
    pub(crate) took_ms: Option<u64>,
    /// The holder that was in the way.
    pub(crate) behind: Option<ClientId>,
    /// The code of a refusal, or how the grant of a stale holder ended. For [`Names::Others`], the
    /// lock and the client that all its events share, each on a line that may be empty.
    pub(crate) code: Cow<'static, str>,
    /// The words for people. For [`Names::Others`] that count one job, the patterns of its locks
    /// and of its clients, each on a line. Earlier releases drop them when they read the entry.
    pub(crate) detail: String,
    pub(crate) token: Option<u64>,
    /// When the grant of a stale holder ended. Earlier releases could not read a new field, so this
    /// one also holds the operation of a refusal, and the mark of a scattered entry.
    pub(crate) ended_at_ms: Option<u64>,
    pub(crate) rule: Option<Box<Rule>>,
}

/// Whom an entry is about.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum Names {
    /// As far as they are known.
    Of { resource: Option<ResourceName>, client: Option<ClientId>, node: Option<u64> },
    /// All who have found no room for an entry of their own, in this domain or in any.
    Others(Option<String>),
}

/// What has refused a request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct Rule {
    pub(crate) binding: Option<String>,
    pub(crate) policy: Option<String>,
    pub(crate) version: Option<String>,
}

impl Kind {
    pub(crate) fn listed(self, reason: &str) -> JournalKind {
        match self {
            Self::Concern => JournalKind::Concern,
            Self::StaleHolder => JournalKind::StaleHolder,
            Self::Expiry => JournalKind::Expiry,
            Self::Wait => JournalKind::Wait,
            Self::GaveUp => JournalKind::GaveUp,
            Self::Refusal(RefusalKind::Policy) => JournalKind::Denial,
            Self::Refusal(RefusalKind::Shed) => JournalKind::Shed,
            Self::Refusal(_) if reason == "wait_timeout" => JournalKind::Timeout,
            Self::Refusal(_)
                if matches!(reason, UNAUTHENTICATED | NOT_PERMITTED | OUT_OF_SCOPE) =>
            {
                JournalKind::Access
            }
            Self::Refusal(_) => JournalKind::Refusal,
        }
    }
}

impl Names {
    pub(crate) fn of(resource: &ResourceName, client: &ClientId) -> Self {
        Self::Of { resource: Some(resource.clone()), client: Some(client.clone()), node: None }
    }
}

impl Entry {
    pub(crate) fn new(kind: Kind, names: Names, at_ms: u64) -> Self {
        Self {
            kind,
            reason: Cow::Borrowed(""),
            at_ms,
            until_ms: at_ms,
            count: 1,
            names,
            took_ms: None,
            behind: None,
            code: Cow::Borrowed(""),
            detail: String::new(),
            token: None,
            ended_at_ms: None,
            rule: None,
        }
    }

    /// The concern that a member does not answer.
    pub(crate) fn of_silence(member: u64, at_ms: u64) -> Self {
        let names = Names::Of { resource: None, client: None, node: Some(member) };
        Self {
            reason: "members_unreachable".into(),
            code: SILENT.into(),
            detail: format!("Node {member} did not answer."),
            ..Self::new(Kind::Concern, names, at_ms)
        }
    }

    /// The outage of a leader that has stood still.
    pub(crate) fn of_standstill(leader: u64, time_ms: Range<u64>) -> Self {
        let names = Names::Of { resource: None, client: None, node: Some(leader) };
        Self {
            reason: STANDSTILL.into(),
            until_ms: time_ms.end,
            detail: format!("Node {leader} stood still, so nothing was granted or released."),
            ..Self::new(Kind::Concern, names, time_ms.start)
        }
    }

    /// An entry that will count events of this kind and reason in `domain`, and has none yet.
    pub(crate) fn empty_count(&self, domain: Option<&str>) -> Self {
        let names = Names::Others(domain.map(str::to_owned));
        Self { reason: self.reason.clone(), count: 0, ..Self::new(self.kind, names, self.at_ms) }
    }

    /// What its events have in common, apart from their names.
    pub(super) fn cause(&self) -> impl Hash {
        (self.kind, &self.reason, &self.rule, self.operation())
    }

    /// `None` unless it is a refusal whose operation is on record.
    pub(super) fn operation(&self) -> Option<JournalOperation> {
        let place = self.ended_at_ms.filter(|_| matches!(self.kind, Kind::Refusal(_)))?;
        OPERATIONS.get(usize::try_from(place).ok()?).copied()
    }

    pub(crate) fn set_operation(&mut self, operation: Option<JournalOperation>) {
        let place = OPERATIONS.iter().position(|it| Some(*it) == operation);
        self.ended_at_ms = place.map(|place| place as u64);
    }

    /// Whether calms may lie between its events.
    pub(super) fn is_scattered(&self) -> bool {
        self.ended_at_ms == Some(SCATTERED)
    }

    pub(super) fn set_scattered(&mut self) {
        self.ended_at_ms = Some(SCATTERED);
    }

    /// Whether the cluster has refused it for want of a working leader.
    pub(super) fn is_unavailable(&self) -> bool {
        self.kind == Kind::Refusal(RefusalKind::Unavailable)
            && JournalEntry::UNAVAILABLE.contains(&&*self.reason)
    }

    /// The longest pause within one spell of such events. It is short for the troubles of the
    /// cluster, because two of those would read as one long trouble.
    pub(super) fn pause_max_ms(&self) -> u64 {
        let is_of_cluster = self.kind == Kind::Concern || self.is_unavailable();
        if is_of_cluster { SAME_SPELL_MS } else { JournalEntry::CALM_MS }
    }

    /// Whether no calm lies between the two.
    pub(super) fn is_near(&self, other: &Self) -> bool {
        let pause_ms =
            self.at_ms.max(other.at_ms).saturating_sub(self.until_ms.min(other.until_ms));
        pause_ms <= self.pause_max_ms()
    }

    pub(crate) fn silent_node(&self) -> Option<u64> {
        let Names::Of { node, .. } = self.names else { return None };
        if self.code == SILENT { node } else { None }
    }

    pub(crate) fn resource(&self) -> Option<&ResourceName> {
        let Names::Of { resource, .. } = &self.names else { return None };
        resource.as_ref()
    }

    pub(crate) fn client(&self) -> Option<&ClientId> {
        let Names::Of { client, .. } = &self.names else { return None };
        client.as_ref()
    }

    pub(crate) fn domain(&self) -> Option<&str> {
        match &self.names {
            Names::Of { resource, .. } => resource.as_ref().map(ResourceName::domain),
            Names::Others(domain) => domain.as_deref(),
        }
    }

    pub(crate) fn is_others(&self) -> bool {
        matches!(self.names, Names::Others(_))
    }

    /// The lock and the client of all its events. A name that they do not share is empty.
    pub(crate) fn shared_names(&self) -> (&str, &str) {
        if self.is_others() {
            return self.code.split_once('\n').unwrap_or_default();
        }
        (
            self.resource().map_or("", ResourceName::as_str),
            self.client().map_or("", ClientId::as_str),
        )
    }

    /// Counts an event among the others, and keeps the names that all of them share.
    pub(crate) fn absorb_other(&mut self, event: &Self) {
        let (lock, client) = event.shared_names();
        let own = self.shared_names();
        let is_first = self.count == 0;
        let stays =
            |name: &str, own: &str| name == own || (is_first && name.len() <= NAME_BYTES_MAX);
        let lock = if stays(lock, own.0) { lock } else { "" };
        let client = if stays(client, own.1) { client } else { "" };
        if (lock, client) != own {
            self.code = format!("{lock}\n{client}").into();
        }
        self.absorb(event);
    }

    /// The patterns of its locks and of its clients, if all of its events belong to one job.
    pub(crate) fn patterns(&self) -> Option<(&str, &str)> {
        if self.is_others() {
            return self.detail.split_once('\n');
        }
        let (lock, client) = self.shared_names();
        let fits = lock.len().max(client.len()) <= NAME_BYTES_MAX;
        (!lock.is_empty() && fits).then_some((lock, client))
    }

    /// Counts an event of the job that this entry counts, and widens its patterns to cover the event.
    pub(crate) fn absorb_of_job(&mut self, event: &Self) {
        if let Some((lock, client)) = event.patterns() {
            let (own_lock, own_client) = self.patterns().unwrap_or((lock, client));
            self.detail = [common_name(own_lock, lock), common_name(own_client, client)].join("\n");
        }
        self.absorb_other(event);
    }

    /// Stores a name for which the format has no field, as a further line of `detail`.
    pub(crate) fn push_name(&mut self, name: &str) {
        self.detail.push('\n');
        self.detail.push_str(name);
    }

    fn pop_name(&mut self) -> Option<String> {
        let name = self.detail.split_off(self.detail.rfind('\n')? + 1);
        self.detail.pop();
        Some(name)
    }

    /// Moves the lock of an access outside the caller's scope among the names, for a reader.
    pub(crate) fn name_foreign_lock(&mut self) {
        if self.reason == OUT_OF_SCOPE
            && let Some(lock) = self.pop_name()
            && let Names::Of { resource, .. } = &mut self.names
        {
            *resource = ResourceName::parse(&lock).ok();
        }
    }

    /// Counts the events of `other` as its own, and drops what is not true of all of them.
    pub(crate) fn absorb(&mut self, other: &Self) {
        // One binding can have several rules, and only their words tell them apart.
        if !self.is_others() && self.detail != other.detail {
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

    pub(crate) fn into_shape(mut self) -> JournalEntry {
        let unless_empty = |text: String| (!text.is_empty()).then_some(text);
        let mut shape = JournalEntry::new(self.kind.listed(&self.reason), Time(self.at_ms));
        shape.until = Time(self.until_ms);
        shape.count = self.count;
        shape.others = self.is_others();
        shape.scattered = self.is_scattered();
        shape.operation = self.operation();
        shape.domain = self.domain().map(str::to_owned);
        shape.resource = self.resource().map(ResourceName::to_string);
        shape.client_id = self.client().map(ClientId::to_string);
        if let Names::Of { node, .. } = self.names {
            shape.node = node;
        }
        if shape.others {
            let (lock, client) = self.patterns().unwrap_or_default();
            shape.resource_pattern = unless_empty(lock.to_owned());
            shape.client_pattern = unless_empty(client.to_owned());
            self.detail.clear();
        }
        if shape.kind == JournalKind::Access {
            shape.principal = self.pop_name();
        }
        shape.reason = unless_empty(self.reason.into_owned());
        shape.detail = unless_empty(self.detail);
        shape.behind = self.behind.map(|client| client.to_string());
        shape.token = self.token;
        match self.kind {
            Kind::Expiry => shape.held_ms = self.took_ms,
            Kind::StaleHolder => shape.late_ms = self.took_ms,
            _ => shape.waited_ms = self.took_ms,
        }
        if let Some(rule) = self.rule {
            shape.binding = rule.binding;
            shape.policy = rule.policy;
            shape.version = rule.version;
        }
        shape
    }
}
