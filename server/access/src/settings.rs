//! The settings of access.

use crate::browser::provider::Oidc;
use crate::credentials::AdminCredential;
use crate::jwt::issuer::Issuer;
use crate::tls::Tls;
use leasehold_node::ClusterKeys;
use leasehold_util::reload::Reloaded;
use leasehold_wire::api::AuthMode;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// Who gets in, and how. By default everybody does.
#[derive(Debug, Clone)]
pub struct AccessSettings {
    /// Whether credentials count, unless the cluster requires authentication.
    pub auth: AuthMode,
    /// Whether strangers get in from other machines.
    pub allows_anonymous: bool,
    /// The certificate of the listeners.
    pub tls: Option<Arc<Reloaded<Tls>>>,
    /// The secret that makes its holder an admin at this node.
    pub admin: Option<Arc<Reloaded<AdminCredential>>>,
    /// They sign the dashboard's cookies. Without them a cookie is valid in one process.
    pub cluster_keys: Option<Arc<Reloaded<ClusterKeys>>>,
    /// Whose JWTs are accepted.
    pub issuers: Vec<Issuer>,
    /// Single sign-on. Its provider is among `issuers` too.
    pub oidc: Option<Oidc>,
    /// Where the issuers' keys are kept over a restart.
    pub data_dir: Option<PathBuf>,
    /// How long a node that is cut off from the leader honours its copy of the credentials.
    pub staleness_max: Duration,
    /// How long a session of the dashboard lasts without a click.
    pub session_idle: Duration,
    /// How long it lasts at most.
    pub session_max: Duration,
    /// What the dashboard calls the cluster.
    pub cluster_name: Option<String>,
}

impl Default for AccessSettings {
    fn default() -> Self {
        Self {
            auth: AuthMode::Off,
            allows_anonymous: false,
            tls: None,
            admin: None,
            cluster_keys: None,
            issuers: Vec::new(),
            oidc: None,
            data_dir: None,
            staleness_max: Duration::from_secs(60),
            session_idle: Duration::from_secs(30 * 60),
            session_max: Duration::from_secs(12 * 60 * 60),
            cluster_name: None,
        }
    }
}

impl AccessSettings {
    /// What a node with anonymous access says of itself.
    pub const ANONYMOUS: &str = "This node allows anonymous access: anyone who reaches it can acquire \
        or force-release any lock and change any policy. docs/security.md explains how to switch \
        to `--auth required`";
    /// What a member of a cluster that requires authentication says if it was started without the flag.
    pub const OVERRIDDEN: &str = "The cluster requires authentication, so this node does too, \
        although it was started without `--auth required`. Add that flag, or have an admin run \
        `leasehold cluster reopen`";

    /// The URL of `--jwt-issuer`.
    pub(crate) fn jwt_issuer(&self) -> Option<&str> {
        self.issuers.iter().find(|it| it.name == Issuer::JWT).map(|it| it.url.as_str())
    }
}
