//! The changes of the state as `GET /v1/watch` reports them, and the filters that select them.
//!
//! Each event of the lock table becomes one [`Change`]. A change leaves out secrets such as lease
//! ids, and is smaller than the event, because a node keeps hundreds of thousands of them.
//!
//! Changes are stored in postcard, which writes no names, so the order of fields and variants is
//! the stored format. That is why [`ChangeKind`] repeats even the variants that equal the core's:
//! the core is then free to reorder its own.

use leasehold_core::command::{
    Action, ClusterChange, EndedHow, ForceWhen, LeftHow, Mode, PolicyVerdict, WorkOutcome,
};
use leasehold_core::outcome::{AuditRecord, AuditResult, Event, EventKind};
use leasehold_core::{ClientId, Principal, ResourceName, Token};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// One change.
/// The order of fields is the encoded format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The sequence number of the change.
    #[serde(skip)]
    pub revision: u64,
    /// When it happened, by the wall clock of the *proposer*, the leader that put it into the log.
    pub at_ms: u64,
    /// What changed.
    pub kind: ChangeKind,
}

/// What changed. Lease ids are left out: knowing one is enough to end the lease.
/// The order of variants is the encoded format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChangeKind {
    /// A lease for many grants was opened.
    LeaseOpened {
        /// The client.
        client: ClientId,
        /// Its TTL, in milliseconds.
        ttl_ms: u64,
    },
    /// The TTL of a lease changed.
    LeaseChanged {
        /// The new TTL, in milliseconds.
        ttl_ms: u64,
    },
    /// A lease that is ending has too many grants and waiters to drop at once, and one batch of
    /// them is gone.
    LeaseEnding,
    /// A lease for many grants ended.
    LeaseEnded {
        /// The client.
        client: ClientId,
        /// How it ended.
        how: EndedHow,
    },
    /// A request joined a queue.
    Queued {
        /// The resource.
        resource: ResourceName,
        /// Who made the request.
        client: ClientId,
        /// Exclusive or shared.
        mode: Mode,
        /// Its priority.
        priority: u8,
    },
    /// A waiter left its queue without a grant.
    Left {
        /// The resource.
        resource: ResourceName,
        /// Who made the request.
        client: ClientId,
        /// The reason.
        how: LeftHow,
    },
    /// A lock was granted.
    Granted {
        /// The grant.
        grant: Named,
        /// The TTL of its lease, in milliseconds.
        ttl_ms: u64,
        /// The verdicts of the policies. serde skips them, because they were added to the format
        /// later. `codec::history` stores them after each block of changes.
        #[serde(skip)]
        policies: Option<Arc<[PolicyVerdict]>>,
    },
    /// A grant ended.
    Ended {
        /// The grant.
        grant: Named,
        /// When it was granted, by the proposer's wall clock.
        granted_at_ms: u64,
        /// How it ended.
        how: EndedHow,
        /// How the work has ended. It is stored like the verdicts of `Granted`.
        #[serde(skip)]
        outcome: Option<WorkOutcome>,
    },
    /// An operator began to drain a grant, which can no longer be renewed and ends at its deadline.
    Draining {
        /// The grant.
        grant: Named,
    },
    /// An operator did something, or tried to.
    Audited {
        /// Who made the request.
        by: Principal,
        /// The name of the action, as [`action_name`] gives it.
        action: Arc<str>,
        /// The resource that the action was about, if any.
        resource: Option<ResourceName>,
        /// The domain that the action was about, if any.
        domain: Option<Arc<str>>,
        /// The token of the grant that the action was about, if any.
        token: Option<Token>,
        /// The reason.
        reason: Arc<str>,
        /// The result.
        result: AuditResult,
    },
    /// The limits changed.
    LimitsChanged,
    /// The settings of a domain changed.
    DomainChanged {
        /// The domain.
        domain: Arc<str>,
    },
    /// Old records of the history were dropped.
    HistoryTrimmed {
        /// The cut-off, by the proposer's wall clock.
        before_ms: u64,
    },
    /// An audited write changed the catalog, which stores policies, bindings and credentials.
    CatalogChanged {
        /// The name of the action in the API.
        action: Arc<str>,
        /// What it changed.
        target: Arc<str>,
    },
}

/// A grant's resource, client, token and mode.
/// The order of fields is the encoded format.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Named {
    /// The resource.
    pub resource: ResourceName,
    /// The client.
    pub client: ClientId,
    /// Its token.
    pub token: Token,
    /// Exclusive or shared.
    pub mode: Mode,
}

impl Named {
    fn of(grant: &leasehold_core::outcome::Grant) -> Self {
        Self {
            resource: grant.resource.clone(),
            client: grant.owner.client.clone(),
            token: grant.token,
            mode: grant.mode,
        }
    }
}

impl Change {
    pub(crate) fn of(event: &Event) -> Self {
        Self { revision: event.revision.0, at_ms: event.at_ms, kind: kind_of(&event.kind) }
    }

    /// The resource that it is about.
    #[must_use]
    pub fn resource(&self) -> Option<&ResourceName> {
        match &self.kind {
            ChangeKind::Queued { resource, .. } | ChangeKind::Left { resource, .. } => {
                Some(resource)
            }
            ChangeKind::Granted { grant, .. }
            | ChangeKind::Ended { grant, .. }
            | ChangeKind::Draining { grant } => Some(&grant.resource),
            ChangeKind::Audited { resource, .. } => resource.as_ref(),
            _ => None,
        }
    }

    /// Whether a reader whose credential has this scope may see the change.
    ///
    /// A change that names neither a resource nor a domain is only for readers without a limit on
    /// their scope. A `CatalogChanged` for credentials or for the cluster's authentication is
    /// hidden from everybody, and shows only as its `Audited` change.
    #[must_use]
    pub fn is_within(&self, scope: &leasehold_core::Scope) -> bool {
        match (&self.kind, self.resource(), self.domain()) {
            (ChangeKind::CatalogChanged { action, .. }, ..)
                if action.ends_with("_credential") || action.ends_with("_cluster") =>
            {
                false
            }
            (_, Some(resource), _) => scope.covers(resource.as_str()),
            (_, _, Some(domain)) => scope.covers_domain(domain),
            _ => scope.is_whole(),
        }
    }

    /// The domain that it is about.
    #[must_use]
    pub fn domain(&self) -> Option<&str> {
        match &self.kind {
            ChangeKind::DomainChanged { domain } => Some(domain),
            ChangeKind::Audited { domain: Some(domain), .. } => Some(domain),
            _ => self.resource().map(ResourceName::domain),
        }
    }
}

fn kind_of(kind: &EventKind) -> ChangeKind {
    match kind {
        EventKind::LeaseOpened { owner, ttl_ms, .. } => {
            ChangeKind::LeaseOpened { client: owner.client.clone(), ttl_ms: *ttl_ms }
        }
        EventKind::LeaseChanged { ttl_ms, .. } => ChangeKind::LeaseChanged { ttl_ms: *ttl_ms },
        EventKind::LeaseEnded { owner, how, .. } => {
            ChangeKind::LeaseEnded { client: owner.client.clone(), how: *how }
        }
        EventKind::Queued { resource, owner, mode, priority, .. } => ChangeKind::Queued {
            resource: resource.clone(),
            client: owner.client.clone(),
            mode: *mode,
            priority: *priority,
        },
        EventKind::Left { resource, owner, how, .. } => {
            ChangeKind::Left { resource: resource.clone(), client: owner.client.clone(), how: *how }
        }
        EventKind::Granted { grant, ttl_ms } => ChangeKind::Granted {
            grant: Named::of(grant),
            ttl_ms: *ttl_ms,
            policies: grant.policies.clone(),
        },
        EventKind::Ended(record) => ChangeKind::Ended {
            grant: Named::of(&record.grant),
            granted_at_ms: record.grant.granted_at_ms,
            how: record.how,
            outcome: record.outcome,
        },
        EventKind::Draining { grant } => ChangeKind::Draining { grant: Named::of(grant) },
        EventKind::Audited(record) => audited(record),
        EventKind::Ending { .. } => ChangeKind::LeaseEnding,
        EventKind::LimitsChanged => ChangeKind::LimitsChanged,
        EventKind::DomainChanged { domain } => ChangeKind::DomainChanged { domain: domain.clone() },
        EventKind::CatalogChanged { action, target } => {
            ChangeKind::CatalogChanged { action: action.clone(), target: target.clone() }
        }
        EventKind::HistoryTrimmed { before_ms } => {
            ChangeKind::HistoryTrimmed { before_ms: *before_ms }
        }
    }
}

fn audited(record: &AuditRecord) -> ChangeKind {
    let order = &record.order;
    let (resource, domain, token) = match &order.action {
        Action::ForceRelease { resource, token, .. } => {
            (Some(resource.clone()), None, Some(*token))
        }
        Action::RevokeLease { .. }
        | Action::ChangeCluster { .. }
        | Action::ChangeCatalog { .. }
        | Action::RefuseCatalog { .. }
        | Action::PauseGrants { .. }
        | Action::ResumeGrants => (None, None, None),
        Action::ForgetJob { resource } => (Some(resource.clone()), None, None),
        Action::SetDomain { domain, .. } => (None, Some(domain.clone()), None),
    };
    ChangeKind::Audited {
        by: order.by.clone(),
        action: Arc::from(action_name(&order.action)),
        resource,
        domain,
        token,
        reason: order.reason.clone(),
        result: record.result,
    }
}

/// The name of an operator's action in the API.
#[must_use]
pub fn action_name(action: &Action) -> &str {
    match action {
        Action::ForceRelease { when: ForceWhen::Drain, .. } => "force_release_drain",
        Action::ForceRelease { when: ForceWhen::Now, .. } => "force_release_now",
        Action::RevokeLease { .. } => "revoke_lease",
        Action::ForgetJob { .. } => "forget_job",
        Action::SetDomain { limits: Some(_), .. } => "set_domain",
        Action::SetDomain { limits: None, .. } => "unset_domain",
        Action::ChangeCatalog { action, .. } | Action::RefuseCatalog { action, .. } => action,
        Action::PauseGrants { .. } => "hold",
        Action::ResumeGrants => "lift_hold",
        Action::ChangeCluster { change, .. } => match change {
            ClusterChange::Add { .. } => "add_node",
            ClusterChange::Promote { .. } => "promote_node",
            ClusterChange::Remove { .. } => "remove_node",
            ClusterChange::Transfer { .. } => "transfer_leadership",
        },
    }
}

/// Selects the changes that a watcher gets.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatchFilter {
    /// All of them.
    All,
    /// Those of one resource.
    Resource(ResourceName),
    /// Those of resources whose names start with this.
    Prefix(String),
    /// Those of one domain, its settings included.
    Domain(String),
}

impl WatchFilter {
    pub(crate) fn takes(&self, change: &Change) -> bool {
        match self {
            Self::All => true,
            Self::Resource(resource) => change.resource() == Some(resource),
            Self::Prefix(prefix) => {
                change.resource().is_some_and(|name| name.as_str().starts_with(prefix))
            }
            Self::Domain(domain) => change.domain() == Some(domain),
        }
    }
}
