//! Filters for lists and for the history.

use crate::wire::Time;

type Query = Vec<(&'static str, String)>;

/// Which locks [`crate::Client::locks`] lists.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LocksFilter {
    /// Names that start with this.
    pub prefix: Option<String>,
    /// Names in this domain.
    pub domain: Option<String>,
    /// Held by this client.
    pub client_id: Option<String>,
    /// `held`, or `contended`: held and waited for.
    pub state: Option<String>,
    /// Items a page, 1 to 1,000.
    pub limit: Option<usize>,
    /// Allows a stale read from any node.
    pub stale: bool,
}

/// Which grants [`crate::Client::grants`] lists.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct GrantsFilter {
    /// Of this resource.
    pub resource: Option<String>,
    /// With this token.
    pub token: Option<u64>,
    /// Of this client.
    pub client_id: Option<String>,
    /// Valid at this time.
    pub at: Option<Time>,
    /// Items a page, 1 to 1,000.
    pub limit: Option<usize>,
}

/// Which leases [`crate::Client::leases`] lists.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LeasesFilter {
    /// Of this client.
    pub client_id: Option<String>,
    /// Items a page, 1 to 1,000.
    pub limit: Option<usize>,
    /// Allows a stale read from any node.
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
