//! The filters of the lists of locks, grants and leases, and their conversion to query parameters.
//! A field that is `None` does not restrict the list.

use crate::wire::Time;

type Query = Vec<(&'static str, String)>;

/// Which locks [`crate::Client::locks`] lists.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LocksFilter {
    /// Only locks whose names start with this prefix.
    pub prefix: Option<String>,
    /// Only locks in this domain, which is the part of a name before the first slash.
    pub domain: Option<String>,
    /// Only locks that this client holds.
    pub client_id: Option<String>,
    /// Only locks in this state: `held`, or `contended` (held and waited for).
    pub state: Option<String>,
    /// The number of items per page, from 1 to 1,000.
    pub limit: Option<usize>,
    /// Lets any node answer from its own copy of the state, which may be out of date.
    pub stale: bool,
}

/// Which grants [`crate::Client::grants`] lists.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GrantsFilter {
    /// Only grants of this resource.
    pub resource: Option<String>,
    /// Only the grant with this token.
    pub token: Option<u64>,
    /// Only grants of this client.
    pub client_id: Option<String>,
    /// Only grants that were valid at this time.
    pub at: Option<Time>,
    /// The number of items per page, from 1 to 1,000.
    pub limit: Option<usize>,
}

/// Which leases [`crate::Client::leases`] lists.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LeasesFilter {
    /// Only leases of this client.
    pub client_id: Option<String>,
    /// The number of items per page, from 1 to 1,000.
    pub limit: Option<usize>,
    /// Lets any node answer from its own copy of the state, which may be out of date.
    pub stale: bool,
}

impl LocksFilter {
    pub(crate) fn query(self) -> Query {
        given([
            ("prefix", self.prefix),
            ("domain", self.domain),
            ("client_id", self.client_id),
            ("state", self.state),
            ("limit", self.limit.map(|limit| limit.to_string())),
            stale(self.stale),
        ])
    }
}

impl GrantsFilter {
    pub(crate) fn query(self) -> Query {
        given([
            ("resource", self.resource),
            ("token", self.token.map(|token| token.to_string())),
            ("client_id", self.client_id),
            ("at", self.at.map(|at| at.to_string())),
            ("limit", self.limit.map(|limit| limit.to_string())),
        ])
    }
}

impl LeasesFilter {
    pub(crate) fn query(self) -> Query {
        let limit = self.limit.map(|limit| limit.to_string());
        given([("client_id", self.client_id), ("limit", limit), stale(self.stale)])
    }
}

fn given<const N: usize>(pairs: [(&'static str, Option<String>); N]) -> Query {
    pairs.into_iter().filter_map(|(name, value)| Some((name, value?))).collect()
}

fn stale(stale: bool) -> (&'static str, Option<String>) {
    ("consistency", stale.then(|| "stale".to_owned()))
}
