//! The settings for authentication, TLS and dashboard sessions, and two warnings about them.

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

/// How a node authenticates its callers. By default it requires no authentication.
#[derive(Debug, Clone)]
pub struct AccessSettings {
    /// The value of `--auth`. It is overridden if the cluster has recorded that it requires
    /// authentication.
    pub auth: AuthMode,
    /// Whether these settings let other machines use the API or the peer port without
    /// authentication. It only causes warnings.
    pub allows_anonymous: bool,
    /// The certificate of the API, and the CAs for client certificates.
    pub tls: Option<Arc<Reloaded<Tls>>>,
    /// The secret that makes its holder an admin at this node.
    pub admin: Option<Arc<Reloaded<AdminCredential>>>,
    /// The keys that all nodes share. They sign the dashboard's cookies, so that every node accepts
    /// a cookie. Without them, a cookie is valid only in the process that has issued it.
    pub cluster_keys: Option<Arc<Reloaded<ClusterKeys>>>,
    /// The issuers whose JWTs are accepted.
    pub issuers: Vec<Issuer>,
    /// The settings of single sign-on. Its provider must also be listed in `issuers`.
    pub oidc: Option<Oidc>,
    /// The directory in which copies of the issuers' keys are kept, so that they survive a restart.
    pub data_dir: Option<PathBuf>,
    /// How long a node that is cut off from the leader still accepts the replicated credentials.
    /// Such a node does not learn of revocations.
    pub staleness_max: Duration,
    /// How long a session of the dashboard lasts without a click.
    pub session_idle: Duration,
    /// The longest lifetime of a session of the dashboard, however much it is used.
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
    /// The warning of a node that was started without `--auth required`, although its cluster
    /// requires authentication.
    pub const OVERRIDDEN: &str = "The cluster requires authentication, so this node does too, \
        although it was started without `--auth required`";
    /// What to do about [`AccessSettings::OVERRIDDEN`].
    pub const OVERRIDDEN_ADVICE: &str =
        "Add that flag, or have an admin run `leasehold cluster reopen`";

    /// The URL of `--jwt-issuer`.
    pub(crate) fn jwt_issuer(&self) -> Option<&str> {
        self.issuers.iter().find(|it| it.name == Issuer::JWT).map(|it| it.url.as_str())
    }
}
