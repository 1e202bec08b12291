//! Who was refused, and why.

use crate::journal::entry::{
    Entry, Kind, NOT_PERMITTED, Names, OUT_OF_SCOPE, Rule, UNAUTHENTICATED,
};
use leasehold_core::{ClientId, Principal, ResourceName, Scope};
use leasehold_wire::api::journal::JournalOperation;
use leasehold_wire::api::{Code, Problem, RefusalKind};
use std::borrow::Cow;

/// Enough for a sentence. A policy chooses its own words.
const WORDS_BYTES_MAX: usize = 256;

/// The valid names in one operation of a request.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Subject {
    /// The lock.
    pub resource: Option<ResourceName>,
    /// The client id.
    pub client: Option<ClientId>,
    /// What was asked for, if that is known.
    pub operation: Option<JournalOperation>,
}

impl Subject {
    /// Copies the names that are known.
    pub fn new(resource: Option<&ResourceName>, client: Option<&ClientId>) -> Self {
        Self { resource: resource.cloned(), client: client.cloned(), operation: None }
    }

    /// Keeps those of the two names that are valid.
    pub fn parse(resource: &str, client: &str) -> Self {
        let resource = ResourceName::parse(resource).ok();
        Self { resource, client: ClientId::parse(client).ok(), operation: None }
    }

    /// Names the operation.
    #[must_use]
    pub fn doing(self, operation: JournalOperation) -> Self {
        Self { operation: Some(operation), ..self }
    }

    pub(crate) fn domain(&self) -> Option<&str> {
        self.resource.as_ref().map(ResourceName::domain)
    }

    pub(crate) fn is_outside(&self, scope: &Scope) -> bool {
        self.resource.as_ref().is_some_and(|name| !scope.covers(name.as_str()))
    }
}

/// Why a request was shed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shed {
    QueueFull,
    Client,
    Capacity,
    Connections,
    Policy,
    Domain,
    Timeout,
    Wait,
    /// The resource behind the locks is slow, and not the service.
    Holders,
    /// Any other 429.
    Unspecified,
    /// Any other 503.
    Overloaded,
}

impl Shed {
    /// Each with its word in problems, metrics and the journal, in the order of the variants.
    pub(crate) const ALL: [(Self, &str); 11] = [
        (Self::QueueFull, "queue_full"),
        (Self::Client, "client"),
        (Self::Capacity, "capacity"),
        (Self::Connections, "connections"),
        (Self::Policy, "policy"),
        (Self::Domain, "domain"),
        (Self::Timeout, "timeout"),
        (Self::Wait, "wait"),
        (Self::Holders, Problem::HOLDERS),
        (Self::Unspecified, "shed"),
        (Self::Overloaded, "overloaded"),
    ];

    fn of(problem: &Problem<'_>) -> Option<Self> {
        let otherwise = match problem.code {
            _ if problem.is_not_yet() => return None,
            Code::Shed => Some(Self::Unspecified),
            Code::Overloaded => Some(Self::Overloaded),
            Code::NotReady => None,
            _ => return None,
        };
        let named = Self::ALL.iter().find(|(_, word)| problem.reason.as_deref() == Some(word));
        named.map(|(shed, _)| *shed).or(otherwise)
    }
}

/// A problem, classified once for the metrics, the journal and the streaks.
#[derive(Debug)]
pub struct Cause<'a> {
    pub(crate) problem: &'a Problem<'a>,
    pub(crate) kind: RefusalKind,
    pub(crate) shed: Option<Shed>,
}

impl<'a> Cause<'a> {
    /// Classifies a problem.
    pub fn of(problem: &'a Problem<'a>) -> Self {
        let shed = Shed::of(problem);
        let kind = match problem.code {
            _ if shed.is_some() => RefusalKind::Shed,
            _ if problem.is_not_yet() => RefusalKind::Policy,
            Code::PolicyDenied | Code::PolicyUnavailable => RefusalKind::Policy,
            Code::Held | Code::WaitTimeout | Code::WouldDeadlock => RefusalKind::Contention,
            Code::NoLeader
            | Code::NotReady
            | Code::ShuttingDown
            | Code::StorageFull
            | Code::OutcomeUnknown
            | Code::RequestTimeout
            | Code::Internal => RefusalKind::Unavailable,
            _ => RefusalKind::Client,
        };
        Self { problem, kind, shed }
    }

    /// Whether the lock's queue had no room for another waiter.
    #[must_use]
    pub fn is_full_queue(&self) -> bool {
        self.problem.code == Code::Shed && self.shed == Some(Shed::QueueFull)
    }

    /// The word under which it is counted.
    pub(crate) fn reason(&self) -> &'static str {
        if self.problem.is_not_yet() {
            return Problem::NOT_YET;
        }
        self.shed.map_or(self.problem.code.as_str(), |shed| Shed::ALL[shed as usize].1)
    }

    /// The refusal as the journal keeps it. Its token is that of a grant that it came too late for.
    pub(crate) fn entry(&self, subject: &Subject, at_ms: u64) -> Entry {
        let problem = self.problem;
        let Subject { resource, client, operation } = subject.clone();
        let names = Names::Of { resource, client, node: None };
        let owned = |name: &Option<Cow<'_, str>>| name.as_deref().map(str::to_owned);
        let rule = Rule {
            binding: owned(&problem.binding),
            policy: owned(&problem.policy),
            version: owned(&problem.version),
        };
        let first_holder = problem.holders.iter().flatten().next();
        let mut entry = Entry {
            reason: self.reason().into(),
            code: problem.code.as_str().into(),
            detail: self.words().to_owned(),
            took_ms: problem.waited_ms,
            behind: first_holder.and_then(|holder| ClientId::parse(&holder.client_id).ok()),
            token: if problem.code == Code::GrantEnded { problem.token } else { None },
            rule: (rule != Rule::default()).then(|| Box::new(rule)),
            ..Entry::new(Kind::Refusal(self.kind), names, at_ms)
        };
        entry.set_operation(operation);
        entry
    }

    /// A failed access as the journal keeps it. An unknown caller's has no names.
    pub(crate) fn access_entry(
        &self,
        subjects: &[Subject],
        caller: Option<(&Principal, &Scope)>,
        at_ms: u64,
    ) -> Entry {
        let mut entry = self.entry(&Subject::default(), at_ms);
        let is_forbidden = self.problem.code == Code::Forbidden;
        entry.reason = if is_forbidden { NOT_PERMITTED } else { UNAUTHENTICATED }.into();
        let Some((principal, scope)) = caller else { return entry };
        entry.push_name(principal.as_str());

        let foreign = subjects.iter().find(|subject| subject.is_outside(scope));
        let Subject { mut resource, client, operation } =
            foreign.or(subjects.first()).cloned().unwrap_or_default();
        // Among the names, it would take the room of another team.
        if let Some(lock) = resource.take_if(|_lock| foreign.is_some()) {
            entry.reason = OUT_OF_SCOPE.into();
            entry.push_name(lock.as_str());
        }
        entry.names = Names::Of { resource, client, node: None };
        entry.set_operation(operation);
        entry
    }

    /// The explanation for people.
    fn words(&self) -> &str {
        let Problem { code, reason, detail, .. } = self.problem;
        let words: &str = match reason {
            Some(of_policy) if *code == Code::PolicyDenied && !of_policy.is_empty() => of_policy,
            _ => detail,
        };
        &words[..words.floor_char_boundary(WORDS_BYTES_MAX)]
    }
}
