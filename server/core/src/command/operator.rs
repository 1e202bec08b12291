//! The commands of operators. They are recorded in the audit log.
//!
//! A *grant* is a hold on a lock, and a *ticket* is a place in its queue. A lock's *domain* is the
//! part of its name before the first slash. The *catalog* is the replicated map that stores
//! policies and credentials.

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
    /// At the lease's deadline. Until then renewals are refused, so the holder stops in time and
    /// never overlaps with the next one.
    Drain,
    /// At once. The old holder may still be using the lock when the next one gets it. This is the
    /// only case in which the service allows two holders to overlap.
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
    /// What the action sets, as a JSON object. The core only copies it into the audit record.
    #[serde(skip)]
    pub settings: Option<Arc<str>>,
}

/// An operator's action.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Ends a grant against its holder's will.
    ForceRelease {
        /// The resource.
        resource: ResourceName,
        /// The token that the operator saw. If that grant has ended since, nothing changes, so a
        /// newer holder keeps the lock.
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
        /// The domain's new limits, or `None` to remove them.
        limits: Option<DomainLimits>,
        /// The version that the domain's settings must have for the change to be made.
        expected: Expected,
    },
    /// Records a membership or leadership change. Raft makes the change itself.
    ChangeCluster {
        /// The change.
        change: ClusterChange,
        /// Whether the change is about to be made, was refused or was made.
        stage: Stage,
    },
    /// Appears in the audit record of a [`WriteCatalog`]. This action changes nothing, because the
    /// write makes the change itself.
    ChangeCatalog {
        /// The name of the action in the API.
        action: Arc<str>,
        /// What the write changed.
        target: Arc<str>,
    },
    /// Pauses grants and raises the tokens, after the last entries of the log may have been lost.
    /// Grants in those entries may still be in use; see [`crate::restore`].
    PauseGrants {
        /// Every new token is above this floor.
        floor: u64,
        /// The longest TTL that the lost entries may have granted, in milliseconds.
        ttl_ms: u64,
    },
    /// Ends a pause of grants early, such as one that `PauseGrants` has begun.
    ResumeGrants,
    /// Records a change of the catalog that was refused.
    RefuseCatalog {
        /// The name of the action in the API.
        action: Arc<str>,
        /// What the write would have changed, and why it was refused.
        target: Arc<str>,
    },
    /// Forgets a [job](crate::job) with its runs and its alert.
    ForgetJob {
        /// The job's lock.
        resource: ResourceName,
    },
}

/// Changes the [catalog](crate::catalog).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteCatalog {
    /// The version of the catalog that the writes are based on. If the catalog has another version
    /// by now, the command is refused.
    pub expected: u64,
    /// The new values. `None` removes a key.
    pub writes: BTreeMap<Arc<str>, Option<Value>>,
    /// The details for the audit record. Without them, the write emits no event and does not raise
    /// the revision, the sequence number of the state's changes.
    pub audit: Option<CatalogAudit>,
    /// The name prefixes of the locks for which this write changes the policies in force. A request
    /// for such a lock that the old policies have allowed must be evaluated again. `None` means
    /// that any lock may be affected.
    #[serde(skip)]
    pub rebinds: Option<Vec<Arc<str>>>,
}

impl WriteCatalog {
    /// The [`CatalogAudit::settings`] of this write, if it has any.
    #[must_use]
    pub fn audit_settings(&self) -> Option<&str> {
        self.audit.as_ref()?.settings.as_deref()
    }
}

/// Describes a [`WriteCatalog`] for the audit log and for clients that watch events.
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
    /// What the write changes.
    pub target: Arc<str>,
    /// As [`Administer::settings`].
    #[serde(skip)]
    pub settings: Option<Arc<str>>,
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
    /// The change is about to be made.
    Begun,
    /// The change was not made.
    Refused,
    /// The change was made.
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
