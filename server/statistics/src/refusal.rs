//! Describes a refused request for the statistics: the [`Subject`] says who was refused, and the
//! [`Cause`] says why. The metrics, the journal and the health of workloads all use this one
//! classification, so their counts agree.

use crate::journal::entry::{Entry, Event, Names, OUT_OF_SCOPE, Rule};
use leasehold_core::{ClientId, Principal, ResourceName, Scope};
use leasehold_wire::api::journal::JournalOperation;
use leasehold_wire::api::{Code, Problem, RefusalKind};
use std::borrow::Cow;

/// The longest explanation that the journal stores, enough for a sentence. A policy writes its own
/// explanations, which could be much longer.
const WORDS_BYTES_MAX: usize = 256;

/// The lock and the client that one operation of a request names, as far as they are valid.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Subject {
    /// The lock, or `None` if the operation names no valid one.
    pub resource: Option<ResourceName>,
    /// The client id, or `None` if the operation names no valid one.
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

    /// Adds which operation was asked for.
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

/// Why a request was shed, that is, refused because of load.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shed {
    /// The lock has as many waiters as its domain allows.
    QueueFull,
    /// The client has too many waiters.
    Client,
    /// The service has too many grants, leases or waiters, or too little memory.
    Capacity,
    Connections,
    Policy,
    /// The domain has exceeded its share of the Raft log's throughput.
    Domain,
    /// The request could not have been completed within its client's deadline.
    Timeout,
    /// The predicted wait for the lock is longer than the client would wait.
    Wait,
    /// Holders keep their locks for longer than their hold target, so their
    /// number is limited. The database behind the locks is then slow, and not this service.
    Holders,
    /// Any other 429.
    Unspecified,
    /// Any other 503.
    Overloaded,
}

impl Shed {
    /// Each reason with its name in error responses, metrics and the journal. It is indexed by the
    /// variant, so keep the two in the same order.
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
            // A policy that tells the client to come back later ("not yet") has denied the request.
            // It only has the form of shedding so that clients retry.
            _ if problem.is_not_yet() => return None,
            Code::Shed if problem.reason.as_deref() == Some("jobs") => Some(Self::Capacity),
            Code::Shed => Some(Self::Unspecified),
            Code::Overloaded => Some(Self::Overloaded),
            // This counts as shedding only if its `reason` is in `ALL`, as `connections` is.
            // Otherwise the node is unavailable, for example because it is starting.
            Code::NotReady => None,
            _ => return None,
        };
        let named = Self::ALL.iter().find(|(_, word)| problem.reason.as_deref() == Some(word));
        named.map(|(shed, _)| *shed).or(otherwise)
    }
}

/// The error response to a refused request, with the kind of refusal that it counts as.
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

    /// Whether the lock was free, but the acquire would have repeated a run of its job.
    pub(crate) fn has_already_run(&self) -> bool {
        self.problem.code == Code::Held
            && self.problem.reason.as_deref() == Some(Problem::ALREADY_RAN)
    }

    /// The reason under which the refusal is counted.
    pub(crate) fn reason(&self) -> &'static str {
        if self.problem.is_not_yet() {
            return Problem::NOT_YET;
        }
        if self.has_already_run() {
            return Problem::ALREADY_RAN;
        }
        self.shed.map_or(self.problem.code.as_str(), |shed| Shed::ALL[shed as usize].1)
    }

    /// The refusal as the journal stores it. If the request came after its grant had ended, the
    /// entry has that grant's token.
    pub(crate) fn entry(&self, subject: &Subject, at_ms: u64) -> Entry {
        let problem = self.problem;
        let Subject { resource, client, operation } = subject.clone();
        let names = Names::Of { resource, client };
        let owned = |name: &Option<Cow<'_, str>>| name.as_deref().map(str::to_owned);
        let rule = Rule {
            binding: owned(&problem.binding),
            policy: owned(&problem.policy),
            version: owned(&problem.version),
        };
        let first_holder = problem.holders.iter().flatten().next();
        let event = Event::Refusal {
            kind: self.kind,
            reason: self.reason().into(),
            code: problem.code.as_str().into(),
            operation,
            rule: (rule != Rule::default()).then(|| Box::new(rule)),
        };
        Entry {
            detail: self.words().to_owned(),
            took_ms: problem.waited_ms,
            behind: first_holder.and_then(|holder| ClientId::parse(&holder.client_id).ok()),
            token: if problem.code == Code::GrantEnded { problem.token } else { None },
            ..Entry::new(event, names, at_ms)
        }
    }

    /// A failed authentication or authorisation as the journal stores it. Without a known `caller`,
    /// the entry has no names.
    pub(crate) fn access_entry(
        &self,
        subjects: &[Subject],
        caller: Option<(&Principal, &Scope)>,
        at_ms: u64,
    ) -> Entry {
        let (principal, scope) = caller.unzip();
        let subjects = if caller.is_some() { subjects } else { &[] };
        let foreign = subjects.iter().find(|it| scope.is_some_and(|scope| it.is_outside(scope)));
        let Subject { mut resource, client, operation } =
            foreign.or(subjects.first()).cloned().unwrap_or_default();
        let reason = match self.problem.code {
            _ if self.problem.reason.as_deref() == Some(Problem::TLS) => Problem::TLS,
            _ if foreign.is_some() => OUT_OF_SCOPE,
            Code::Forbidden => "not_permitted",
            _ => "unauthenticated",
        };
        let event = Event::Access {
            reason: reason.into(),
            operation,
            principal: principal.map(|name| name.as_str().to_owned()),
            foreign_lock: resource.take_if(|_lock| foreign.is_some()),
        };
        let names = Names::Of { resource, client };
        Entry { detail: self.words().to_owned(), ..Entry::new(event, names, at_ms) }
    }

    /// The explanation for people: the policy's own reason for a denial, or else the error's
    /// detail.
    fn words(&self) -> &str {
        let Problem { code, reason, detail, .. } = self.problem;
        let words: &str = match reason {
            Some(of_policy) if *code == Code::PolicyDenied && !of_policy.is_empty() => of_policy,
            _ => detail,
        };
        &words[..words.floor_char_boundary(WORDS_BYTES_MAX)]
    }
}
