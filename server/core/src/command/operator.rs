//! The commands of operators, which the audit records.

use crate::ids::{LeaseId, Revision, Token};
use crate::limits::DomainLimits;
use crate::name::{Principal, ResourceName};
use crate::value::Value;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// When a forced release lets the next client in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ForceWhen {
    /// At the lease's deadline. Renewals are refused, and holders never overlap.
    Drain,
    /// At once. The holder may still act on its grant: this is the only allowed overlap.
    Now,
}

/// An operator's action, with the context for its audit record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Administer {
    /// The operator.
    pub by: Principal,
    /// The address that the request came from.
    pub source: Arc<str>,
    /// The operator's reason.
    pub reason: Arc<str>,
    /// The action.
    pub action: Action,
}

/// An operator's action.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Ends a grant against its holder's will.
    ForceRelease {
        /// The resource.
        resource: ResourceName,
        /// The token that the operator saw. Nothing changes if it is no longer live.
        token: Token,
        /// When the next client is let in.
        when: ForceWhen,
    },
    /// Ends any owner's lease with its grants and tickets.
    RevokeLease {
        /// The lease.
        lease: LeaseId,
    },
    /// Replaces, or with `None` removes, the limits of one domain.
    SetDomain {
        /// The domain.
        domain: Arc<str>,
        /// Its limits.
        limits: Option<DomainLimits>,
        /// The precondition.
        expected: Expected,
    },
    /// Records a membership or leadership change. Raft makes the change itself.
    ChangeCluster {
        /// The change.
        change: ClusterChange,
        /// Its progress.
        stage: Stage,
    },
    /// The record of an audited [`WriteCatalog`], which makes the change itself.
    ChangeCatalog {
        /// The name of the action in the API.
        action: Arc<str>,
        /// What it changed.
        target: Arc<str>,
    },
    /// Makes going on safe after the end of the log may have been lost; see [`crate::restore`].
    PauseGrants {
        /// Every new token is above this.
        floor: u64,
        /// The longest TTL that the lost entries may have granted, in milliseconds.
        ttl_ms: u64,
    },
    /// Ends a grant pause early.
    ResumeGrants,
    /// Records a change of the catalog that was refused.
    RefuseCatalog {
        /// The name of the action in the API.
        action: Arc<str>,
        /// What it would have changed, and why it was refused.
        target: Arc<str>,
    },
}

/// Changes the [catalog](crate::catalog).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteCatalog {
    /// The version that the writes were decided on.
    pub expected: u64,
    /// The new values. `None` removes a key.
    pub writes: BTreeMap<Arc<str>, Option<Value>>,
    /// Without it, the write has no event and no revision.
    pub audit: Option<CatalogAudit>,
    /// The prefixes of the locks whose enforced bindings it changes. `None` may change those of any lock.
    #[serde(skip)]
    pub rebinds: Option<Vec<Arc<str>>>,
}

/// What the audit and the watchers learn of a [`WriteCatalog`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogAudit {
    /// The operator.
    pub by: Principal,
    /// The address that the request came from.
    pub source: Arc<str>,
    /// The operator's reason.
    pub reason: Arc<str>,
    /// The name of the action in the API.
    pub action: Arc<str>,
    /// What it changes.
    pub target: Arc<str>,
}

/// A membership or leadership change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClusterChange {
    /// A node becomes a learner.
    Add {
        /// The node's id.
        node: u64,
    },
    /// A learner becomes a voter.
    Promote {
        /// The node's id.
        node: u64,
    },
    /// A node leaves the membership.
    Remove {
        /// The node's id.
        node: u64,
    },
    /// Leadership moves to another node.
    Transfer {
        /// The target, if the operator named one.
        node: Option<u64>,
    },
}

/// The progress of a [`ClusterChange`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    /// It is about to be made.
    Begun,
    /// It was not made.
    Refused,
    /// It was made.
    Done,
}

/// A precondition on a domain's settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expected {
    /// No precondition.
    Any,
    /// The domain has no settings.
    Absent,
    /// The settings have this version.
    Version(Revision),
}
