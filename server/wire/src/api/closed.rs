//! Whether a cluster requires authentication, and how each member is set up for it.
//!
//! The API calls a cluster *closed* if its replicated state says that every member must require
//! credentials. One node that is restarted with a weaker `--auth` then cannot admit anonymous
//! callers. An admin lifts that rule with a [`Reopen`] request.
//!
//! A *cluster key* is the shared secret with which the members authenticate each other.

use crate::api::access::AuthMode;
use crate::api::parse::{Field, Kind, Shape};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::borrow::Cow;

/// A request to allow anonymous access again, once the members restart with a weaker `--auth`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Reopen<'a> {
    /// The reason, for the audit log.
    #[serde(borrow)]
    #[schemars(schema_with = "crate::api::schema::reason")]
    pub reason: Cow<'a, str>,
}

impl<'a> Shape<'a> for Reopen<'a> {
    const FIELDS: &'static [Field] = &[Field::required("reason", Kind::Text)];
}

/// The cluster's authentication settings.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct ClusterAccess {
    /// Whether every member requires credentials, regardless of its `--auth`.
    pub closed: bool,
    /// The authentication settings of each member that reported.
    pub members: Vec<MemberAccess>,
}

/// The authentication settings of one member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[non_exhaustive]
pub struct MemberAccess {
    /// The id of the node.
    pub id: u64,
    /// The member's `--auth` setting.
    pub auth: AuthMode,
    /// The last eight digits of each key in the member's `--cluster-key-file`, or `none`. The
    /// member presents the first key to its peers.
    pub cluster_keys: Vec<String>,
}

impl MemberAccess {
    /// The settings of the member `id`. An empty `cluster_keys`, from a member without a key file,
    /// is reported as `none`.
    #[must_use]
    pub fn new(id: u64, auth: AuthMode, mut cluster_keys: Vec<String>) -> Self {
        if cluster_keys.is_empty() {
            cluster_keys.push("none".to_owned());
        }
        Self { id, auth, cluster_keys }
    }
}

impl ClusterAccess {
    /// The cluster's settings, with those that its members have reported.
    #[must_use]
    pub fn new(closed: bool, members: Vec<MemberAccess>) -> Self {
        Self { closed, members }
    }

    /// A sentence for operators that says whether the cluster requires authentication.
    #[must_use]
    pub fn summary(&self) -> &'static str {
        if self.closed {
            "The cluster requires authentication on every member, whatever its flags say."
        } else {
            "Authentication is not enforced cluster-wide: each member follows its own --auth."
        }
    }

    /// A warning for each member that presents a cluster key which another member lacks.
    /// Connections that are already open keep working, so the mistake would otherwise show only
    /// when one of them is next opened.
    #[must_use]
    pub fn warnings(&self) -> Vec<String> {
        let warning = |member: &MemberAccess| {
            let key = member.cluster_keys.first()?;
            let other = self.members.iter().find(|other| !other.cluster_keys.contains(key))?;
            let cure = "Add the key to the node that lacks it, or the next connection between \
                        the two nodes will fail.";
            Some(format!(
                "Node {} presents the cluster key {key}, which node {} lacks. {cure}",
                member.id, other.id
            ))
        };
        self.members.iter().filter_map(warning).collect()
    }
}
